// Replacing a dead node. Only a node's own socket issues a token that hands out the site's keys, so
// the dialog shows the commands, and then follows their effect.
import { useContext } from "preact/hooks";
import { replacementProgress } from "./fleet";
import { Dialog, Field, type Progress, type Values } from "./form";
import { count, number } from "./format";
import { hostOf, replacementCommands } from "./shell";
import type { NodeOverview, Overview } from "./types";
import { Commands, Meter, Notice, Site, Stale, Status } from "./ui";

interface Props {
  node: NodeOverview;
  /** The site when the dialog was opened. */
  before: Overview;
}

function Steps({ node, before }: Props) {
  const p = replacementProgress(before, useContext(Site) ?? before, node.id);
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
            All copies are in sync for {number(p.whole)} of {count(p.volumes, "volume")}.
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
  const running = before.nodes.filter((n) => n.reachable).map((n) => hostOf(n.address));
  async function submit(value: Values, { show }: Progress) {
    const commands = replacementCommands(node.name, value("login").trim(), value("address").trim());
    show(
      <>
        <p>Install isergate on the new machine, and run this there as root:</p>
        <Commands text={commands} />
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
      <Field
        label="Address of the new machine"
        name="address"
        required
        defaultValue={hostOf(node.portals?.[0] ?? node.address)}
        hint="With the old address, hosts need no change."
      />
      <Field
        label="SSH login of a running node"
        name="login"
        required
        defaultValue={running[0]}
        suggestions={[...new Set(running)]}
        hint="HOST or USER@HOST. The user must be able to run isergate there."
      />
    </Dialog>
  );
}
