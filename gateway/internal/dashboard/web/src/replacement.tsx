// Replacing a dead node: the commands, and then their progress.
import { useContext } from "preact/hooks";
import { replacementProgress } from "./fleet";
import { Dialog, type Progress, type Values } from "./form";
import { count, number } from "./format";
import { JoinFields, joinInstructions } from "./joining";
import type { NodeOverview, Overview } from "./types";
import { Meter, Notice, Site, Stale, Status } from "./ui";

interface Props {
  node: NodeOverview;
  /** The site when the dialog was opened. */
  before: Overview;
}

function Steps({ node, before }: Props) {
  const p = replacementProgress(before, useContext(Site) ?? before, node);
  const stale = useContext(Stale);
  const step = (done: boolean) => <Status tone={done ? "ok" : "neutral"} title={done ? "Done" : "Waiting"} />;
  return (
    <>
      <ol class="progress" aria-live="polite">
        <li>
          {step(p.joined)} The new node joins, and takes the place of {node.name}.
        </li>
        <li>
          {step(p.complete)}
          <Meter ratio={p.whole / p.volumes}>
            Copies are rebuilt: {number(p.whole)} of {count(p.volumes, "volume")}.
          </Meter>
        </li>
      </ol>
      {p.complete && !stale ? (
        <Notice tone="ok">The replacement is complete.</Notice>
      ) : (
        <small>The replacement continues if you close this dialog.</small>
      )}
    </>
  );
}

export function ReplaceNode({ node, before, onClose }: Props & { onClose: () => void }) {
  async function submit(value: Values, { show }: Progress) {
    show(
      <>
        {joinInstructions(value, "--replace", node.name)}
        <Steps node={node} before={before} />
      </>,
    );
  }
  return (
    <Dialog label="Show commands" title={`Replace ${node.name}`} submit={submit} onClose={onClose}>
      <p>
        A new machine takes the name, zone and role of {node.name}, and gets the site's settings and keys from
        a running node. {node.name} is removed permanently.
      </p>
      <JoinFields overview={before} replaces={node} />
    </Dialog>
  );
}
