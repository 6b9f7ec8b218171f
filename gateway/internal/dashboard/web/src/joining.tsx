// Setting up a machine as a further node. Only a node's own socket issues a token that hands out the
// site's keys, so the dashboard shows the commands instead of running them.
import { Field, type Values } from "./form";
import { hostOf, joinCommands } from "./shell";
import type { NodeOverview, Overview } from "./types";
import { Commands } from "./ui";

const portalHost = (n: NodeOverview) => hostOf(n.portals?.[0] ?? n.address);

/** The addresses default to those of the node that the machine replaces, if any. */
export function JoinFields({ overview: o, replaces }: { overview: Overview; replaces?: NodeOverview }) {
  const running = [...new Set(o.nodes.filter((n) => n.reachable).map(portalHost))];
  const separateNetwork = o.nodes.some((n) => portalHost(n) !== hostOf(n.address));
  return (
    <>
      <Field
        label="Address of the new machine"
        name="address"
        required
        defaultValue={replaces && portalHost(replaces)}
        hint={replaces && "With the old address, hosts need no change."}
      />
      {separateNetwork && (
        <Field
          label="Its address for replication"
          name="cluster_address"
          defaultValue={replaces && hostOf(replaces.address)}
        />
      )}
      <Field
        label="SSH login of a running node"
        name="login"
        required
        defaultValue={running[0]}
        suggestions={running}
        hint="HOST or USER@HOST. The user must be able to run isergate there."
      />
    </>
  );
}

/** The instructions for a form with JoinFields. The flags are further ones for init. */
export function joinInstructions(value: Values, ...flags: string[]) {
  const replication = value("cluster_address").trim();
  const addresses = [
    "--address",
    value("address").trim(),
    ...(replication ? ["--cluster-address", replication] : []),
  ];
  const commands = joinCommands(value("login").trim(), [...flags, ...addresses]);
  return (
    <>
      <p>Install isergate on the new machine, and run this there as root:</p>
      <Commands text={commands} />
    </>
  );
}
