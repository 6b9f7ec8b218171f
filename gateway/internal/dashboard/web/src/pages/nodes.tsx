import { DrainNode } from "../actions";
import { shortID, timestamp, words } from "../format";
import { nodeUp, noQuorum } from "../health";
import type { ClusterNode, Overview } from "../types";
import { Badge, Card, Facts, Heading, Notice, Status, Usage } from "../ui";

function status(o: Overview, n: ClusterNode) {
  if (!nodeUp(o, n)) return <Status tone="critical" title={n.reachable ? "Not serving" : "Unreachable"} />;
  if (noQuorum(o)) return <Status tone="warning" title="Up, no quorum" />;
  return <Status tone={n.state === "up" ? "ok" : "warning"} title={words(n.state)} />;
}

export const NodesPage = ({ overview: o }: { overview: Overview }) => (
  <>
    <Heading title="Nodes" />
    <div class="columns nodes">
      {o.nodes.map((n) => (
        <Card
          key={n.id}
          title={`Node ${shortID(n.id)}`}
          actions={o.member && <DrainNode node={n} overview={o} />}
        >
          <Facts
            of={{
              Status: (
                <div class="inline">
                  {status(o, n)}
                  {n.leader && <Badge>Leader</Badge>}
                  {n.self && <Badge>This node</Badge>}
                </div>
              ),
              Address: n.address || null,
              Portals: n.portals?.join(", "),
              RDMA: n.status?.rdma?.map((l) => (
                <div key={l.address}>
                  {l.address}
                  {l.device && ` on ${l.device} (verbs, ${l.link})`}:{" "}
                  {l.error ?? (l.active ? "up" : "link down")}
                </div>
              )),
              Zone: n.zone,
              "Volumes owned": o.member ? n.owns : o.volumes.length,
              Sessions: n.status?.sessions,
              "Dirty data": n.capacity && (
                <Usage used={n.capacity.dirty_bytes} total={n.capacity.journal_bytes} />
              ),
              "Read cache": n.capacity && (
                <Usage
                  used={n.capacity.read_cache_used_bytes}
                  total={n.capacity.read_cache_bytes}
                  warnAt={Infinity}
                />
              ),
              Version: n.status?.version,
              Started: n.status && timestamp(n.status.started),
            }}
          />
          {n.error && <Notice tone="critical">{n.error}</Notice>}
          {n.status?.bucket.error && <Notice>Bucket unreachable: {n.status.bucket.error}</Notice>}
        </Card>
      ))}
    </div>
  </>
);
