// The engine's view of a volume, which its page folds away.
import { useContext } from "preact/hooks";
import { count, number } from "../format";
import type { Volume } from "../types";
import { Badge, Card, Details, Facts, NodeName, Stale } from "../ui";

const stages = [
  ["acked", "memory", "Acknowledged", "Confirmed to the initiator"],
  ["local", "local", "Local", "In the owner's journal"],
  ["quorum", "quorum", "Quorum", "On a majority of replicas"],
  ["object", "object", "Object", "In the bucket"],
] as const;

function Pipeline({ volume: v, member }: { volume: Volume; member: boolean }) {
  const stale = useContext(Stale);
  return (
    <ol class="pipeline">
      {stages
        .filter(([mark]) => member || mark !== "quorum")
        .map(([mark, level, title, place]) => {
          const { lsn } = v.watermarks[mark];
          const behind = v.watermarks.acked.lsn - lsn;
          return (
            <li key={mark} class={stale ? "neutral" : behind > 0 ? "behind" : "ok"}>
              <div class="inline">
                <h3>{title}</h3>
                {v.policy.ack === level && <Badge>ack</Badge>}
                {v.policy.flush === level && <Badge>flush</Badge>}
              </div>
              <small>{place}</small>
              <strong>
                {stale ? "Unknown" : behind > 0 ? `${count(behind, "write")} behind` : "Up to date"}
              </strong>
              <small>LSN {number(lsn)}</small>
            </li>
          );
        })}
    </ol>
  );
}

export const Internals = ({ volume: v, member }: { volume: Volume; member: boolean }) => (
  <Card>
    <Details>
      <Pipeline volume={v} member={member} />
      <Facts
        of={{
          Guarantee: v.contract,
          Policy: `ack ${v.policy.ack}, flush ${v.policy.flush}, ${v.policy.on_unmet} while unmet`,
          Epoch: number(v.epoch),
          "Replica LSNs": v.replicas?.map((r) => (
            <div key={r.node}>
              <NodeName id={r.node} />: {number(r.lsn)}
            </div>
          )),
          "Mirror LSNs": v.mirrors?.map((m) => (
            <div key={m.name}>
              {m.name}: {m.watermark.lsn || m.state === "current" ? number(m.watermark.lsn) : "unknown"}
            </div>
          )),
        }}
      />
    </Details>
  </Card>
);
