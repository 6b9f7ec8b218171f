// The present load of a volume or of the site, as tiles.
import type { ComponentChildren as Children } from "preact";
import { hitRatio, iops, throughput } from "./fleet";
import { bytes, compact, duration, hitPercent } from "./format";
import type { Load } from "./types";
import { Tile } from "./ui";

interface Props {
  load: Load;
  /** A second line below the tile's own note. */
  remark?: Children;
}

const rate = (n = 0) => `${bytes(n)}/s`;

export const LatencyTile = ({ load, remark }: Props) => (
  <Tile
    label="Latency"
    value={iops(load) ? duration(load.latency_seconds) : "–"}
    note={iops(load) ? `Mean at ${compact(iops(load))} IOPS` : "No reads or writes"}
    remark={remark}
  />
);

export function HitRatioTile({ load, remark }: Props) {
  const ratio = hitRatio(load);
  const misses = load.miss_bytes_per_second;
  const note = misses ? `${rate(misses)} missed the read cache` : "No read waited for the bucket";
  return (
    <Tile
      label="Hit ratio"
      value={ratio == null ? "–" : hitPercent(ratio)}
      note={ratio == null ? "No reads of uploaded data" : note}
      remark={remark}
    />
  );
}

export const LoadTiles = ({ load, limited }: { load: Load; limited: boolean }) => (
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
    <LatencyTile load={load} remark={limited && "Without the wait for the limit"} />
    <HitRatioTile load={load} />
  </div>
);
