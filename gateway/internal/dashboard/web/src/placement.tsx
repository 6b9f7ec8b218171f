// The nodes that hold a volume, and the choice of the one that serves it.
import { call } from "./api";
import { nodeName, sorted } from "./fleet";
import { Action, Select, type Values } from "./form";
import type { Overview, Volume } from "./types";
import { Card, Status, Table } from "./ui";

interface Props {
  volume: Volume;
  overview: Overview;
}

const moveTimeoutSeconds = 45; // below the usual timeout of a reverse proxy

function Move({ volume: v, overview: o }: Props) {
  const servers = o.nodes.filter((n) => n.condition === "up" && !n.witness);
  const nodes = sorted(servers, { name: (n) => n.name }, "name");
  const submit = (value: Values) =>
    call(
      "PUT /v1/volumes/{name}/owner",
      { name: v.uuid },
      { node: value("node"), timeout_seconds: moveTimeoutSeconds },
    );
  return (
    <Action label="Move" title={`Move ${v.name}`} disabled={!nodes.length} submit={submit}>
      <Select
        label="New owner"
        name="node"
        initial={(nodes.find((n) => n.id !== v.owner) ?? nodes[0])?.id}
        options={Object.fromEntries(
          nodes.map((n) => [n.id, n.id === v.owner ? `${n.name} (the owner now)` : n.name]),
        )}
      />
      <p>
        I/O pauses briefly. The volume then stays on that node, and returns to it after a failure, until you
        release it.
      </p>
    </Action>
  );
}

const Release = ({ volume: v }: { volume: Volume }) => (
  <Action
    label="Release"
    title={`Release ${v.name}`}
    submit={() => call("DELETE /v1/volumes/{name}/owner", { name: v.uuid })}
  >
    <p>The cluster chooses the node that serves this volume again, and may move it to balance the load.</p>
  </Action>
);

export function Copies({ volume: v, overview: o }: Props) {
  const node = (id: string) => o.nodes.find((n) => n.id === id);
  const actions = !v.trash && (
    <>
      <Move volume={v} overview={o} />
      {v.preferred_owner && <Release volume={v} />}
    </>
  );
  return (
    <Card title="Copies" actions={actions}>
      <div class="narrow">
        <Table
          rows={sorted(v.replicas ?? [], { name: (r) => nodeName(o, r.node) }, "name")}
          empty="No node holds this volume yet."
          columns={{
            Node: (r) => nodeName(o, r.node),
            Role: (r) => (r.node === v.owner ? "Owner" : node(r.node)?.witness ? "Witness" : "Copy"),
            Status: (r) =>
              node(r.node)?.condition === "down" ? (
                <Status tone="warning" title="Node down" />
              ) : (
                <Status tone={r.in_sync ? "ok" : "warning"} title={r.in_sync ? "In sync" : "Out of sync"} />
              ),
          }}
        />
      </div>
      {v.preferred_owner && (
        <p class="footnote">Kept on {nodeName(o, v.preferred_owner)} until you release it.</p>
      )}
    </Card>
  );
}
