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
  const volumes = o.volumes.filter((v) => !v.trashed);
  const target = volumes.flatMap((v) => v.mappings)[0]?.target;
  const has = (safeguard: string) => volumes.some((v) => !v.lacks?.includes(safeguard));
  const steps = [
    {
      title: "Create a volume",
      text: "Start with an empty disk, import an image, or restore from a bucket.",
      link: "#/volumes",
      done: volumes.length > 0,
    },
    {
      title: "Map it to a target",
      text: "Hosts see the volume as a LUN of that target.",
      link: volumes[0] && url`#/volumes/${volumes[0].name}/access`,
      done: !!target,
    },
    {
      title: "Connect a host",
      text: "Grant its initiator access, and copy the login commands.",
      link: target && "#/targets",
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
