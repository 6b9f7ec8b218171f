import { RefusedLogins } from "../access";
import { CreateVolume } from "../actions";
import { isFrozen, isOnline, lacksCopies } from "../availability";
import { Coverage } from "../coverage";
import { FirstSteps } from "../firststeps";
import { nodeName, sorted, noLoad, sum, volumeKeys } from "../fleet";
import { bytes, count, duration, entries, number, timestamp, words } from "../format";
import { HitRatioTile, LatencyTile } from "../load";
import { SiteMirrors } from "../mirrors";
import { Problems, toneOf, Verdict } from "../problems";
import { RecentLoad, useRecent } from "../recent";
import { Silence, Silences } from "../silences";
import { standbyRole, StandbySite } from "../standby";
import type { Load, Operation, Overview } from "../types";
import { Badge, Card, Facts, Heading, Meter, Notice, Status, Table, Tile, VolumeLink } from "../ui";
import { RecentEvents } from "./logs";
import { VolumeTable } from "./volumes";

/** A figure takes its colour from the worst of the problems that it illustrates. */
function toneFor(o: Overview, ...codes: string[]) {
  const worst = o.problems.find((p) => codes.includes(p.code));
  return worst && toneOf(worst.severity);
}

const notReporting = (o: Overview) => o.volumes.filter((v) => v.stale).length;
const busyVolumes = (o: Overview) => o.volumes.filter((v) => v.load && !v.stale);

function Tiles({ overview: o, load = noLoad }: { overview: Overview; load?: Load }) {
  const online = o.volumes.filter((v) => isOnline(v) && !isFrozen(v));
  const short = online.filter(lacksCopies).length;
  const frozen = o.volumes.filter(isFrozen).length;
  const importing = o.volumes.filter((v) => v.state === "importing").length;
  const down = o.nodes.filter((n) => n.condition === "down" || n.condition === "unknown");
  const maintained = o.nodes.filter((n) => n.maintenance_until);
  const partial = notReporting(o) > 0 && `Without ${count(notReporting(o), "volume")} not reporting`;
  function worst(label: string, field: keyof Load) {
    const [first, second] = sorted(busyVolumes(o), { field: (v) => v.load?.[field] ?? 0 }, "-field");
    return second && first?.load?.[field] ? (
      <>
        {label}: <VolumeLink name={first.name} />
      </>
    ) : null;
  }
  return (
    <div class="tiles">
      <Tile
        label="Volumes online"
        value={`${number(online.length)} of ${number(o.volumes.length)}`}
        note={
          frozen
            ? `${number(frozen)} with frozen I/O`
            : short
              ? `${number(short)} with a copy missing`
              : "Ready for reads and writes"
        }
        remark={importing > 0 && count(importing, "unfinished import")}
        tone={toneFor(
          o,
          "contract_unmet",
          "volume_not_served",
          "volume_stalled",
          "host_cut_off",
          "no_quorum",
        )}
      />
      <Tile
        label="Nodes up"
        value={`${o.nodes.length - down.length} of ${o.nodes.length}`}
        note={
          down.length
            ? `${words(down[0]?.condition ?? "")}: ${down.map((n) => nodeName(o, n.id)).join(", ")}`
            : o.member
              ? maintained.length
                ? `In maintenance: ${maintained.map((n) => n.name).join(", ")}`
                : "All in contact"
              : "Standalone"
        }
        tone={toneFor(o, "node_down", "no_quorum")}
      />
      <LatencyTile
        load={load}
        remark={worst("Longest wait", "wait_seconds") ?? worst("Slowest", "latency_seconds")}
      />
      <HitRatioTile load={load} remark={partial || worst("Most misses", "miss_bytes_per_second")} />
    </div>
  );
}

function BucketStatus({ bucket }: { bucket?: Overview["buckets"][number] }) {
  if (bucket?.error) return <Status tone="critical" title="Unreachable" />;
  if (bucket?.full_since) return <Status tone="critical" title="Full" />;
  return bucket?.last_contact ? <Status tone="ok" title="Reachable" /> : <Badge>Unknown</Badge>;
}

function Bucket({ overview: o }: { overview: Overview }) {
  const known = o.volumes.filter((v) => !v.stale);
  const fullIn = Math.min(...known.map((v) => v.full_in_seconds ?? Infinity));
  const first = known.find((v) => v.full_in_seconds === fullIn);
  const bucket = o.buckets.find((b) => b.error || b.full_since) ?? o.buckets.find((b) => b.configured);
  const unknown = notReporting(o) > 0 && `Unknown: ${count(notReporting(o), "volume")} not reporting`;
  const lag = duration(Math.max(0, ...known.map((v) => v.rpo_seconds)));
  const stored = `${unknown ? "At least " : ""}${bytes(sum([...known, ...o.trashed], (v) => v.stored_bytes))}`;
  return (
    <Card title="Bucket" actions={<BucketStatus bucket={bucket} />}>
      <Facts
        of={{
          "Upload lag": unknown || `${lag}, with ${bytes(sum(known, (v) => v.dirty_bytes))} to upload`,
          "Journal full in": first ? (
            <>
              {duration(fullIn)}, first for <VolumeLink name={first.name} />
            </>
          ) : (
            unknown || (bucket?.error ? "No estimate yet" : "Not filling")
          ),
          Stored: `${stored}, for ${bytes(sum(o.volumes, (v) => v.size_bytes))} provisioned`,
          Trash: o.trashed.length ? <a href="#/trash">{entries(o.trashed.length)}</a> : null,
          "Last contact": bucket?.last_contact ? timestamp(bucket.last_contact) : "None yet",
        }}
      />
    </Card>
  );
}

function progress({ done, total, unit }: Operation) {
  const amount = (n: number) => (unit === "bytes" ? bytes(n) : count(n, unit.replace(/s$/, "")));
  return total ? (
    <Meter ratio={done / total}>
      {unit === "bytes" ? bytes(done) : number(done)} of {amount(total)}
    </Meter>
  ) : (
    amount(done)
  );
}

/** Replaces the pages that would show an incomplete overview as an empty cluster. */
export const UnknownStatePage = ({ overview }: { overview: Overview }) => (
  <>
    <Heading title="Cluster state unknown" />
    <Notice tone="critical">
      Volumes, targets and nodes are unknown until this node is part of a quorum.
    </Notice>
    <Problems overview={overview} />
  </>
);

export function OverviewPage({ overview: o }: { overview: Overview }) {
  const role = standbyRole(o);
  const recent = useRecent();
  return (
    <>
      <Heading title="Overview">
        <Silence />
        <CreateVolume overview={o} />
      </Heading>
      <Verdict
        overview={o}
        otherwise={`${role === "following" ? "Standby site; serves " : ""}${count(o.volumes.length, "volume")} on ${count(o.nodes.length, "node")}`}
      />
      <Tiles overview={o} load={recent.data?.load} />
      <Problems overview={o} />
      <Silences overview={o} />
      {(!role || role === "publishing") && <FirstSteps overview={o} />}
      {role && role !== "publishing" && <StandbySite />}
      <RecentLoad from={recent} titles={["IOPS", "Latency", "Throughput", "Longest wait"]} />
      <div class="columns">
        <Bucket overview={o} />
        <Coverage overview={o} />
      </div>
      <SiteMirrors overview={o} />
      {role === "publishing" && <StandbySite />}
      <RefusedLogins list={o.refused_logins} />
      {o.operations.length > 0 && (
        <Card title="Operations">
          <Table
            rows={o.operations}
            size={5}
            empty=""
            columns={{
              Operation: (op) => words(op.kind),
              Subject: (op) => op.volume ?? nodeName(o, op.node),
              Progress: progress,
              State: (op) => op.error ?? words(op.state),
            }}
          />
        </Card>
      )}
      <Card title="Busiest volumes" actions={<a href="#/volumes?sort=-IOPS">All volumes</a>}>
        <VolumeTable
          overview={o}
          volumes={sorted(busyVolumes(o), volumeKeys(o), "-IOPS").slice(0, 5)}
          empty="All volumes are idle."
        />
      </Card>
      <Card title="Recent events" actions={<a href="#/events">All events</a>}>
        <RecentEvents latest={o.events} />
      </Card>
    </>
  );
}
