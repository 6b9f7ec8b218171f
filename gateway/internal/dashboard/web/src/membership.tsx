// Adding, draining and removing nodes.
import { useState } from "preact/hooks";
import { call } from "./api";
import { nodeName } from "./fleet";
import { Action, Field, Select, type Progress, type Values } from "./form";
import { count, timestamp } from "./format";
import { JoinFields, joinInstructions } from "./joining";
import { DependentHosts } from "./maintenance";
import type { NodeOverview, Overview } from "./types";
import { Notice, ShownOnce } from "./ui";

interface Props {
  node: NodeOverview;
  overview: Overview;
}

function NewNodeFields({ overview }: { overview: Overview }) {
  const [kind, setKind] = useState("");
  return (
    <>
      <Select
        label="The machine is"
        name="kind"
        onChange={setKind}
        options={{
          "": "A new server",
          witness: "A new witness, beside two servers",
          running: "Already running isergate",
        }}
      />
      {kind === "running" ? (
        <p>
          It must have this cluster's bucket and master keys, <code>cluster.listen</code> set, and no volumes
          or targets of its own.
        </p>
      ) : (
        <JoinFields overview={overview} />
      )}
    </>
  );
}

export function AddNode({ overview }: { overview: Overview }) {
  async function submit(value: Values, { show }: Progress) {
    const kind = value("kind");
    if (kind !== "running")
      return show(joinInstructions(value, ...(kind === "witness" ? ["--witness"] : [])));
    const { token, expires } = await call("POST /v1/cluster/tokens", {}, {});
    show(
      <>
        <p>Run this on the new node before {timestamp(expires)}. The token admits one node.</p>
        <ShownOnce text={`isergate cluster join ${token}`} />
      </>,
    );
  }
  return (
    <Action label="Add node" kind="primary" admin submit={submit}>
      <NewNodeFields overview={overview} />
    </Action>
  );
}

const restart = "The gateway restarts within seconds, and you need to log in again.";

export const EnterCluster = () => (
  <>
    <Action
      label="Join cluster"
      admin
      submit={(value) =>
        call("POST /v1/cluster/join", {}, { token: value("token").trim().split(" ").pop() ?? "" })
      }
    >
      <Field
        label="Join token"
        name="token"
        type="password"
        required
        hint="From Add node, on a member of the cluster."
      />
      <p>This node must have no volumes, targets or API tokens. {restart}</p>
    </Action>
    <Action label="Create cluster" admin submit={() => call("POST /v1/cluster/init")}>
      <p>
        Make this node the first of a cluster, so that you can add others. It needs{" "}
        <code>cluster.listen</code>, and keeps its volumes and their policies.
      </p>
      <p>{restart}</p>
    </Action>
  </>
);

const setState = (node: NodeOverview, state: string) =>
  call("PATCH /v1/cluster/nodes/{node}", { node: node.id }, { state });

function FewerCopies({ node, overview: o }: Props) {
  const others = o.nodes.filter((n) => n.id !== node.id && n.condition === "up").length;
  const reduced = o.volumes.filter((v) => v.replicas > others).length;
  return reduced ? (
    <Notice>
      With {count(others, "other node")} in service, {count(reduced, "volume")} will have fewer copies until
      another node is available.
    </Notice>
  ) : null;
}

export function DrainNode(props: Props) {
  const { node, overview } = props;
  const name = nodeName(overview, node.id);
  return node.state === "draining" ? (
    <Action label="Undrain" title={`Undrain ${name}`} submit={() => setState(node, "up")}>
      <p>The node may serve volumes again.</p>
    </Action>
  ) : (
    <Action label="Drain" title={`Drain ${name}`} submit={() => setState(node, "draining")}>
      <p>The node hands its volumes to other nodes. I/O pauses briefly as each one moves.</p>
      <FewerCopies {...props} />
      <DependentHosts node={node} />
    </Action>
  );
}

export function RemoveNode(props: Props) {
  const { node, overview } = props;
  const name = nodeName(overview, node.id);
  async function submit(_: Values, { show, stop }: Progress) {
    await setState(node, "draining");
    for (;;) {
      const { nodes } = await call("GET /v1/cluster");
      const now = nodes?.find((n) => n.id === node.id);
      const pending = now && now.state !== "draining" ? "it has not begun" : now?.drain_pending;
      if (stop.aborted) throw new Error(`${name} was not removed, and is still draining`);
      if (!pending) break;
      show(<p role="status">Draining: {pending}. Keep this dialog open.</p>);
      await new Promise((resolve) => setTimeout(resolve, 2_000));
    }
    await setState(node, "gone");
  }
  return (
    <Action label="Remove" title={`Remove ${name}`} kind="danger" admin confirm={name} submit={submit}>
      <p>
        Drain the node, then remove it permanently. The machine can join again only with a new data directory.
      </p>
      {node.self && (
        <Notice>This node serves the dashboard that you are using. Open another node's afterwards.</Notice>
      )}
      <FewerCopies {...props} />
      <DependentHosts node={node} />
    </Action>
  );
}
