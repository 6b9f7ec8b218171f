// Guidance for a new site. Most steps are ticked off from the site's state.
import { useState } from "preact/hooks";
import { url } from "./api";
import { isAdmin, mayChange } from "./form";
import { usePoll } from "./live";
import type { Overview } from "./types";
import { Badge, Card } from "./ui";

/** A site with more volumes is past its first steps. */
const fewVolumes = 3;

interface Step {
  title: string;
  text: string;
  link?: string;
  done: boolean;
  /** Ticks off a step that the gateway cannot observe. */
  confirm?: () => void;
}

/** A choice that this browser remembers. */
function useRemembered(key: string, value: string): [boolean, () => void] {
  const [isSet, setIsSet] = useState(localStorage.getItem(key) === value);
  function set() {
    localStorage.setItem(key, value);
    setIsSet(true);
  }
  return [isSet, set];
}

export function FirstSteps({ overview: o }: { overview: Overview }) {
  const [hidden, hide] = useRemembered("first-steps", "hidden");
  const unwanted = hidden || !mayChange() || o.volumes.length > fewVolumes;
  if (o.volumes.length && unwanted) return null;
  return isAdmin() ? <WithMasterKey overview={o} hide={hide} /> : <List overview={o} hide={hide} />;
}

/** Only an admin may read the settings. A site without a key file has nothing to save. */
function WithMasterKey(props: { overview: Overview; hide: () => void }) {
  const settings = usePoll("GET /v1/settings", {}, Infinity).data?.items;
  const [done, confirm] = useRemembered("master-key", "saved");
  const file = settings?.find((s) => s.key === "encryption.key_file")?.values[0];
  if (!file || file.source === "default") return <List {...props} />;
  const text = `Keep a copy of ${file.words} outside the site. Encrypted volumes and a rebuild need it.`;
  return <List {...props} saveKey={{ title: "Save the master key", text, done, confirm }} />;
}

function List({ overview: o, hide, saveKey }: { overview: Overview; hide: () => void; saveKey?: Step }) {
  const { volumes } = o;
  const attached = volumes.find((v) => v.mappings.length > 0);
  const has = (safeguard: string) => volumes.some((v) => !v.lacks?.includes(safeguard));
  const steps: Step[] = [
    {
      title: "Create a volume",
      text: "Choose its host too, and you get the commands to use it there.",
      link: "#/volumes",
      done: volumes.length > 0,
    },
    {
      title: "Attach it to a host",
      text: "You need the host's initiator name.",
      link: volumes[0] && url`#/volumes/${volumes[0].name}`,
      done: !!attached,
    },
    {
      title: "Connect a host",
      text: "Connect shows the commands to run there.",
      link: attached && url`#/volumes/${attached.name}`,
      done: o.nodes.some((n) => n.status?.sessions),
    },
    ...(saveKey ? [saveKey] : []),
    {
      title: "Schedule snapshots",
      text: "A schedule by prefix or label also covers future volumes.",
      link: "#/recovery",
      done: has("schedule"),
    },
    {
      title: "Mirror the bucket",
      text: "A copy in a second store survives the loss of the first.",
      link: "#/recovery",
      done: has("mirror"),
    },
  ];
  if (steps.every((s) => s.done)) return null;
  return (
    <Card title="First steps" actions={o.volumes.length > 0 && <button onClick={hide}>Hide</button>}>
      <ol class="steps">
        {steps.map((s, i) => (
          <li key={s.title}>
            <Badge tone={s.done ? "info" : "neutral"}>{s.done ? "Done" : `Step ${i + 1}`}</Badge>
            <h3>{s.link && !s.done ? <a href={s.link}>{s.title}</a> : s.title}</h3>
            <small>{s.text}</small>
            {s.confirm && !s.done && <button onClick={s.confirm}>I have saved it</button>}
          </li>
        ))}
      </ol>
      {!o.member && !o.volumes.length && (
        <p class="footnote">
          To <a href="#/nodes">join a cluster</a>, do so first: a node with volumes cannot join.
        </p>
      )}
    </Card>
  );
}
