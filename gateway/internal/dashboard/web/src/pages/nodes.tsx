import { useState } from "preact/hooks";
import { url } from "../api";
import { lacksCopies } from "../availability";
import { iops, nodeName, sorted, sum, throughput } from "../fleet";
import { isAdmin, mayChange } from "../form";
import { bytes, compact, count, duration, number, percent, sentence, timestamp, words } from "../format";
import { Maintenance, StartMaintenance } from "../maintenance";
import { AddNode, DrainNode, EnterCluster, RemoveNode } from "../membership";
import { hostNames } from "../paths";
import { ReplaceNode } from "../replacement";
import type { NodeOverview, Overview, Resources } from "../types";
import { Badge, Card, Details, Facts, Heading, Meter, Status, Usage, type Tone } from "../ui";

const tones: Record<string, Tone> = { up: "ok", down: "critical", "no quorum": "critical" };

const nearlyFull = 0.9;

const Free = ({ free, total }: { free: number; total: number }) => (
  <Meter ratio={1 - free / total} warn={1 - free / total > nearlyFull}>
    {bytes(free)} free of {bytes(total)}
  </Meter>
);

function resourceFacts({ disks = [], cpus, cpu_busy: busy, ...r }: Resources) {
  const space = disks.map((d) => [
    disks.length > 1 ? `${sentence(d.holds?.[0] ?? "other")} disk` : "Disk",
    <Free free={d.free_bytes} total={d.total_bytes} />,
  ]);
  return {
    ...Object.fromEntries(space),
    Memory: r.memory_bytes && <Free free={r.memory_available_bytes} total={r.memory_bytes} />,
    CPU: cpus && (
      <Meter ratio={busy ?? 0} warn={(busy ?? 0) > nearlyFull}>
        {busy != null && `${percent(busy)} of `}
        {count(cpus, "core")}
      </Meter>
    ),
  };
}

interface Props {
  node: NodeOverview;
  overview: Overview;
  replace: () => void;
}

function NodeActions({ node: n, overview: o, replace }: Props) {
  const down = n.condition === "down"; // its removal includes the drain
  return (
    <div class="inline footnote">
      {down && isAdmin() && <button onClick={replace}>Replace</button>}
      {n.state === "up" && !n.maintenance_until && <StartMaintenance node={n} />}
      {!(down && n.state === "up") && <DrainNode node={n} overview={o} />}
      <RemoveNode node={n} overview={o} />
    </div>
  );
}

function NodeCard(props: Props) {
  const { node: n, overview: o } = props;
  const owned = o.volumes.filter((v) => !o.member || v.owner === n.id);
  const tone = n.maintenance_until ? "info" : (tones[n.condition] ?? "warning");
  return (
    <Card
      title={nodeName(o, n.id)}
      actions={
        <>
          {n.self && <Badge>This node</Badge>}
          {n.witness && <Badge>Witness</Badge>}
          <Status tone={tone} title={words(n.condition)} />
        </>
      }
    >
      <Maintenance node={n} />
      <Facts
        of={{
          "Down since":
            n.down_since &&
            `${timestamp(n.down_since)} (${duration((Date.parse(o.time) - Date.parse(n.down_since)) / 1000)})`,
          Drain: n.drain_pending,
          ...(n.resources ? resourceFacts(n.resources) : n.reachable && { Resources: "Not reported" }),
          Serves: (
            <a href={o.member ? url`#/volumes?owner=${n.id}` : "#/volumes"}>
              {count(owned.length, "volume")}
            </a>
          ),
          Load:
            n.status &&
            `${compact(sum(owned, (v) => iops(v.load)))} IOPS, ${bytes(sum(owned, (v) => throughput(v.load)))}/s`,
          Sessions: n.status?.sessions,
          "Only path of": n.cuts_off && hostNames(n.cuts_off),
          Journal: n.capacity && <Usage used={n.capacity.dirty_bytes} total={n.capacity.journal_bytes} />,
          "Read cache": n.witness
            ? null
            : n.capacity && (
                <Usage used={n.capacity.read_cache_used_bytes} total={n.capacity.read_cache_bytes} />
              ),
          Bucket: n.status?.bucket.error,
          Address: n.address || null,
          Zone: n.zone,
          RDMA: n.status?.rdma?.map((l) => (
            <div key={l.address}>
              {l.address}
              {l.device && ` on ${l.device} (verbs, ${l.link})`}: {l.error ?? (l.active ? "up" : "link down")}
            </div>
          )),
        }}
      />
      <Details>
        <Facts
          of={{
            Cause: n.error,
            ID: <code>{n.id}</code>,
            Role: o.member ? (n.leader ? "Leader" : n.voter ? "Voter" : "No vote") : null,
            Portals: n.portals?.join(", "),
            Disks: n.resources?.disks?.map((d) => (
              <div key={d.path}>
                <code>{d.path}</code>: {d.holds?.join(", ")}
              </div>
            )),
            Version: n.status?.version,
            Started: n.status && timestamp(n.status.started),
          }}
        />
      </Details>
      {o.member && mayChange() && <NodeActions {...props} />}
    </Card>
  );
}

export function NodesPage({ overview: o }: { overview: Overview }) {
  // The dialog outlasts the card of the node that it replaces.
  const [replacing, setReplacing] = useState<{ node: NodeOverview; before: Overview }>();
  const short = o.volumes.filter(lacksCopies).length;
  return (
    <>
      <Heading title="Nodes">{o.member ? <AddNode overview={o} /> : <EnterCluster />}</Heading>
      {o.member && (
        <p>
          {o.survives?.text}
          {short > 0 && ` Copies are missing for ${number(short)} of ${count(o.volumes.length, "volume")}.`}
        </p>
      )}
      <div class="columns nodes">
        {sorted(o.nodes, { name: (n) => n.name }, "name").map((n) => (
          <NodeCard key={n.id} node={n} overview={o} replace={() => setReplacing({ node: n, before: o })} />
        ))}
      </div>
      {replacing && <ReplaceNode {...replacing} onClose={() => setReplacing(undefined)} />}
    </>
  );
}
