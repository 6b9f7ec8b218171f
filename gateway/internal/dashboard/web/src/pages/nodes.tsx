import { url } from "../api";
import { iops, nodeName, sorted, sum, throughput } from "../fleet";
import { bytes, compact, duration, number, timestamp, words } from "../format";
import { AddNode, DrainNode, EnterCluster, RemoveNode } from "../membership";
import type { NodeOverview, Overview } from "../types";
import { Badge, Card, Facts, Heading, Status, Usage, type Tone } from "../ui";

const tones: Record<string, Tone> = { up: "ok", down: "critical", "no quorum": "critical" };

function NodeCard({ node: n, overview: o }: { node: NodeOverview; overview: Overview }) {
  const owned = o.volumes.filter((v) => !o.member || v.owner === n.id);
  return (
    <Card
      title={nodeName(o, n.id)}
      actions={
        o.member && (
          <>
            <DrainNode node={n} overview={o} />
            <RemoveNode node={n} overview={o} />
          </>
        )
      }
    >
      <Facts
        of={{
          Status: (
            <div class="inline">
              <Status
                tone={(n.maintenance_until ? undefined : tones[n.condition]) ?? "warning"}
                title={words(n.condition)}
              />
              {n.leader && <Badge>Leader</Badge>}
              {n.witness && <Badge>Witness</Badge>}
              {n.self && <Badge>This node</Badge>}
            </div>
          ),
          "Down since":
            n.down_since &&
            `${timestamp(n.down_since)} (${duration((Date.parse(o.time) - Date.parse(n.down_since)) / 1000)})`,
          Cause: n.error,
          Drain: n.drain_pending,
          Maintenance: n.maintenance_until && `Planned until ${timestamp(n.maintenance_until)}`,
          "Do not stop yet": n.alive ? n.maintenance_pending : null,
          ID: <code>{n.id}</code>,
          Address: n.address || null,
          Portals: n.portals?.join(", "),
          RDMA: n.status?.rdma?.map((l) => (
            <div key={l.address}>
              {l.address}
              {l.device && ` on ${l.device} (verbs, ${l.link})`}: {l.error ?? (l.active ? "up" : "link down")}
            </div>
          )),
          Zone: n.zone,
          "Volumes owned": (
            <a href={o.member ? url`#/volumes?owner=${n.id}` : "#/volumes"}>{number(owned.length)}</a>
          ),
          Load:
            n.status &&
            `${compact(sum(owned, (v) => iops(v.load)))} IOPS, ${bytes(sum(owned, (v) => throughput(v.load)))}/s`,
          Sessions: n.status?.sessions,
          "Dirty data": n.capacity && (
            <Usage used={n.capacity.dirty_bytes} total={n.capacity.journal_bytes} />
          ),
          "Read cache": n.witness
            ? null
            : n.capacity && (
                <Usage used={n.capacity.read_cache_used_bytes} total={n.capacity.read_cache_bytes} />
              ),
          Bucket: n.status?.bucket.error,
          Version: n.status?.version,
          Started: n.status && timestamp(n.status.started),
        }}
      />
    </Card>
  );
}

export const NodesPage = ({ overview: o }: { overview: Overview }) => (
  <>
    <Heading title="Nodes">{o.member ? <AddNode /> : <EnterCluster />}</Heading>
    {o.survives && <p>{o.survives.text}</p>}
    <div class="columns nodes">
      {sorted(o.nodes, { name: (n) => n.name }, "name").map((n) => (
        <NodeCard key={n.id} node={n} overview={o} />
      ))}
    </div>
  </>
);
