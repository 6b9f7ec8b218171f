// Guidance for a new site. Each step is ticked off from the site's state.
import { useState } from "preact/hooks";
import { url } from "./api";
import { mayChange } from "./form";
import type { Overview } from "./types";
import { Badge, Card } from "./ui";

/** A site with more volumes is past its first steps. */
const fewVolumes = 3;

export function FirstSteps({ overview: o }: { overview: Overview }) {
  const [hidden, setHidden] = useState(localStorage.getItem("first-steps") === "hidden");
  const { volumes } = o;
  const attached = volumes.find((v) => v.mappings.length > 0);
  const has = (safeguard: string) => volumes.some((v) => !v.lacks?.includes(safeguard));
  const steps = [
    {
      title: "Create a volume",
      text: "Start with an empty disk, import an image, or restore from a bucket.",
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
  const unwanted = hidden || !mayChange() || volumes.length > fewVolumes || steps.every((s) => s.done);
  if (o.volumes.length && unwanted) return null;
  function hide() {
    localStorage.setItem("first-steps", "hidden");
    setHidden(true);
  }
  return (
    <Card title="First steps" actions={o.volumes.length > 0 && <button onClick={hide}>Hide</button>}>
      <ol class="steps">
        {steps.map((s, i) => (
          <li key={s.title}>
            <Badge tone={s.done ? "info" : "neutral"}>{s.done ? "Done" : `Step ${i + 1}`}</Badge>
            <h3>{s.link && !s.done ? <a href={s.link}>{s.title}</a> : s.title}</h3>
            <small>{s.text}</small>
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
