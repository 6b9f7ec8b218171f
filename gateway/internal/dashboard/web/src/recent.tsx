// The last five minutes of the site or of a volume, as hosts have seen them.
import { useContext } from "preact/hooks";
import { Chart } from "./chart";
import { hitRatio } from "./fleet";
import { duration } from "./format";
import { usePoll, type Live } from "./live";
import { loadCharts, type LoadChart } from "./performance";
import type { Event, Load, Point, RecentCharts } from "./types";
import { Card, Empty, Site } from "./ui";

/** A page passes this one result to its tiles and its charts, so that they agree. */
export const useRecent = (volume?: string) => usePoll("GET /v1/charts/recent", { volume }, 2_000);

/** Gives the charts' legends the figures of the tiles. */
const currentOf = (l: Load): Partial<Point> => ({
  ...l,
  latency_seconds: l.latency_seconds || undefined,
  longest_wait_seconds: l.wait_seconds ?? 0,
  hit_ratio: hitRatio(l),
});

const charts = {
  ...loadCharts,
  Latency: {
    series: { Mean: "latency_seconds", "99th percentile": "p99_latency_seconds" },
    format: duration,
  },
  "Longest wait": { series: { Now: "longest_wait_seconds" }, format: duration },
} as const;

export type RecentChart = LoadChart | "Longest wait";

interface Props {
  from: Live<RecentCharts>;
  titles: RecentChart[];
  volume?: string;
}

export function RecentLoad({ from: { data: c, error }, titles, volume }: Props) {
  const site = useContext(Site);
  const first = c?.points[0];
  if (!c || !first)
    return (
      <Card>
        <Empty>{error ? `No chart: ${error}.` : "Loading…"}</Empty>
      </Card>
    );
  const marked = (e: Event) =>
    e.severity !== "info" &&
    Date.parse(e.time) / 1000 >= first.time &&
    [undefined, volume].includes(volume && e.volume);
  const shared = {
    samples: c.points,
    current: currentOf(c.load),
    step: c.step_seconds,
    events: site?.events.filter(marked),
  };
  return (
    <div class="columns">
      {titles.map((title) => (
        <Chart key={title} title={`${title}, live`} {...charts[title]} {...shared} />
      ))}
    </div>
  );
}
