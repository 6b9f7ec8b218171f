// The present load of a volume or of the site, as tiles.
import type { ComponentChildren as Children } from "preact";
import { hitRatio, iops, isWaiting, latencyOf, throughput } from "./fleet";
import { bytes, compact, count, duration, hitPercent } from "./format";
import type { HostLoad, Load } from "./types";
import { Tile } from "./ui";

interface Props {
  load: Load;
  /** A second line below the tile's own note. */
  remark?: Children;
}

const rate = (n = 0) => `${bytes(n)}/s`;

export function LatencyTile({ load, remark }: Props) {
  if (isWaiting(load)) {
    const waiting = load.waiting_commands ? count(load.waiting_commands, "command") : "A host";
    return (
      <Tile
        label="Latency"
        value={duration(load.wait_seconds ?? 0)}
        note={`${waiting} waiting`}
        remark={remark}
        tone="warning"
      />
    );
  }
  const p99 = load.p99_latency_seconds;
  return (
    <Tile
      label="Latency"
      value={p99 ? duration(load.latency_seconds) : "–"}
      note={p99 ? `Mean at ${compact(iops(load))} IOPS; 99%: ${duration(p99)}` : "No reads or writes"}
      remark={remark}
    />
  );
}

export function HitRatioTile({ load, remark }: Props) {
  const ratio = hitRatio(load);
  const misses = load.miss_bytes_per_second;
  const note = misses ? `${rate(misses)} missed the read cache` : "No read waited for the bucket";
  return (
    <Tile
      label="Hit ratio"
      value={ratio == null ? "–" : hitPercent(ratio)}
      note={ratio != null ? note : isWaiting(load) ? "No read has completed" : "No reads of uploaded data"}
      remark={remark}
    />
  );
}

/** A cell of a table. */
export const Latency = ({ load }: { load?: HostLoad }) => (
  <>
    {latencyOf(load) ?? "–"}
    {load?.p99_latency_seconds && !isWaiting(load) && (
      <small>99%: {duration(load.p99_latency_seconds)}</small>
    )}
  </>
);

export const LoadTiles = ({ load }: { load: Load }) => (
  <div class="tiles">
    <Tile
      label="IOPS"
      value={compact(iops(load))}
      note={`${compact(load.read_iops)} read, ${compact(load.write_iops)} write`}
    />
    <Tile
      label="Throughput"
      value={rate(throughput(load))}
      note={`${rate(load.read_bytes_per_second)} read, ${rate(load.write_bytes_per_second)} write`}
    />
    <LatencyTile load={load} />
    <HitRatioTile load={load} />
  </div>
);
