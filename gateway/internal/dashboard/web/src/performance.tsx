// Thirty days of charts, for one volume or for the site.
import { useState } from "preact/hooks";
import { url } from "./api";
import { Chart, type Axis } from "./chart";
import { bytes, compact, duration, hitPercent, percent, timestamp } from "./format";
import { usePoll } from "./live";
import { EventTable } from "./pages/logs";
import type { Charts, History, Sample } from "./types";
import { Card, Empty, Facts, Heading, Loaded, Meter, NodeName, Notice, Table } from "./ui";

const day = 86400;
const periods = {
  "1 hour": 3600,
  "6 hours": day / 4,
  "24 hours": day,
  "7 days": 7 * day,
  "30 days": 30 * day,
};
const causes: Record<string, string> = {
  journal: "Journal",
  replication: "Replication",
  s3: "Bucket",
  backpressure: "Back-pressure",
  other: "Network, CPU or cache disk",
};

const minute = (seconds: number) => timestamp(new Date(seconds * 1000).toISOString()).slice(0, -3);

type Samples = Axis & { samples: Sample[] };

export const loadCharts = {
  Latency: { series: { Read: "read_latency_seconds", Write: "write_latency_seconds" }, format: duration },
  "Hit ratio": { series: { Read: "hit_ratio" }, format: hitPercent, max: 1 },
  IOPS: { series: { Read: "read_iops", Write: "write_iops" }, format: compact },
  Throughput: {
    series: { Read: "read_bytes_per_second", Write: "write_bytes_per_second" },
    format: (n: number) => `${bytes(n)}/s`,
    binary: true,
  },
} as const;

export type LoadChart = keyof typeof loadCharts;

const LoadCharts = (props: Samples) => (
  <>
    {Object.entries(loadCharts).map(([title, chart]) => (
      <Chart key={title} title={title} {...chart} {...props} />
    ))}
  </>
);

function Waits({ history: { waits: w } }: { history: History }) {
  const total = w.journal_seconds + w.replication_seconds + w.s3_seconds + w.backpressure_seconds;
  if (!total) return <Empty>No command has waited recently.</Empty>;
  const share = (seconds: number) => (
    <Meter ratio={seconds / total}>
      {percent(seconds / total)} ({duration(seconds)})
    </Meter>
  );
  return (
    <>
      <Facts
        of={{
          Journal: share(w.journal_seconds),
          Replication: share(w.replication_seconds),
          Bucket: share(w.s3_seconds),
          "Back-pressure": share(w.backpressure_seconds),
        }}
      />
      <p class="footnote">Total time that commands waited in the last {duration(w.window_seconds)}.</p>
    </>
  );
}

function Live({ volume }: { volume: string }) {
  return (
    <Loaded from={usePoll("GET /v1/volumes/{name}/history", { name: volume })}>
      {(h) => (
        <>
          {h.samples.length > 0 && (
            <div class="columns">
              <LoadCharts samples={h.samples} />
            </div>
          )}
          <Card title="Where latency goes">
            <Waits history={h} />
          </Card>
        </>
      )}
    </Loaded>
  );
}

function Growth({ charts: c }: { charts: Charts }) {
  const [stored, rate] = [c.points.at(-1)?.stored_bytes, c.growth_bytes_per_day];
  return (
    <Card title="Growth">
      {stored == null || rate == null ? (
        <Empty>A trend needs more than an hour of charts.</Empty>
      ) : (
        <Facts
          of={{
            Stored: bytes(stored),
            Trend: `${rate < 0 ? "−" : "+"}${bytes(Math.round(Math.abs(rate)))} a day`,
            "30 days later": bytes(Math.max(0, stored + 30 * rate)),
          }}
        />
      )}
    </Card>
  );
}

function CacheSizes({ charts: c }: { charts: Charts }) {
  const names: Record<number, string> = { 0.5: "Half", 1: "Present size", 2: "Twice", 4: "Four times" };
  const rows = c.cache_estimates?.map((e) => [
    names[e.factor],
    <Meter ratio={e.hit_ratio}>{percent(e.hit_ratio)}</Meter>,
  ]);
  return (
    <Card title="Hit ratio by read cache size">
      {rows ? (
        <>
          <Facts of={Object.fromEntries(rows)} />
          <p class="footnote">
            Other sizes are estimated from a sample of this period's reads, and are too low after few reads.{" "}
            <a href="#/cost">Cost</a> says whether there were enough, and recommends a size.
          </p>
        </>
      ) : (
        <Empty>No uploaded data was read in this period.</Empty>
      )}
    </Card>
  );
}

type Zoom = NonNullable<Axis["zoom"]>;

function Recorded({ charts: c, site, zoom }: { charts: Charts; site: boolean; zoom: Zoom }) {
  if (!c.recording) return <Notice tone="info">Charts are kept once the upgrade is finalized.</Notice>;
  const failure = c.error && <Notice>This node cannot store its charts: {c.error}</Notice>;
  if (!c.points.length)
    return (
      failure || (
        <Card>
          <Empty>Nothing was recorded in this period. Charts are updated once a minute.</Empty>
        </Card>
      )
    );
  const shared = { samples: c.points, step: c.step_seconds, events: c.events, slow: c.slow_periods, zoom };
  const margin = 10 * c.step_seconds;
  return (
    <>
      {failure}
      {c.slow_periods.length > 0 && (
        <Card title="Slow periods">
          <Table
            rows={c.slow_periods.toSorted((a, b) => b.peak_latency_seconds - a.peak_latency_seconds)}
            size={5}
            empty=""
            columns={{
              Period: (p) => `${minute(p.start)} to ${minute(p.end)}`,
              "Peak latency": (p) => duration(p.peak_latency_seconds),
              Cause: (p) => (
                <>
                  <b>{causes[p.cause] ?? p.cause}</b> ({percent(p.share)})
                </>
              ),
              "Slowest volume":
                site &&
                ((p) =>
                  p.volume && (
                    <a
                      href={url`#/volumes/${p.volume}/performance?from=${p.start - margin}&to=${p.end + margin}`}
                    >
                      {p.volume}
                    </a>
                  )),
              Owner: (p) => <NodeName id={p.node} />,
              Actions: (p) => (
                <div class="actions">
                  <button onClick={() => zoom(p.start - margin, p.end + margin)}>Zoom in</button>
                </div>
              ),
            }}
          />
        </Card>
      )}
      <small>
        Each step is {duration(c.step_seconds)}. Slow periods are shaded, and triangles mark events. Drag
        across a chart to zoom in.
      </small>
      <div class="columns">
        <Chart
          title="Peak latency"
          series={{ "In this step": "peak_latency_seconds" }}
          format={duration}
          {...shared}
        />
        <Chart
          title="Waiting per second, by cause"
          series={{
            Journal: "journal_wait",
            Replication: "replication_wait",
            Bucket: "s3_wait",
            "Back-pressure": "backpressure_wait",
            Limits: "limit_wait",
          }}
          format={duration}
          {...shared}
        />
        <LoadCharts {...shared} />
        <Chart title="To upload" series={{ Peak: "dirty_bytes" }} format={bytes} binary {...shared} />
        <Chart
          title="Stored in the bucket"
          series={{ Stored: "stored_bytes" }}
          format={bytes}
          binary
          {...shared}
        />
        {site ? (
          <CacheSizes charts={c} />
        ) : (
          <Card title="Hit ratio by read cache size">
            <Empty>
              Volumes share the read cache.
              <br />
              <a href="#/performance">See the site's estimate</a>
            </Empty>
          </Card>
        )}
        <Growth charts={c} />
      </div>
      <Card title="Events in this period">
        <EventTable events={c.events} size={6} />
      </Card>
    </>
  );
}

function Period({
  volume,
  seconds,
  end,
  zoom,
}: {
  volume: string;
  seconds: number;
  end: number;
  zoom: Zoom;
}) {
  const charts = usePoll("GET /v1/charts", { volume, seconds: `${seconds}`, end: `${end}` }, 20_000);
  return <Loaded from={charts}>{(c) => <Recorded charts={c} site={!volume} zoom={zoom} />}</Loaded>;
}

const between = (from: number, to: number) => ({
  seconds: Math.min(Math.ceil(to - from), 30 * day),
  end: Math.ceil(to),
});

/** The period that a link names, or else the last day. */
function linkedPeriod(query = "") {
  const [, from = 0, to = 0] = query.match(/^from=(\d{10})&to=(\d{10})$/)?.map(Number) ?? [];
  return from < to ? between(from, to) : { seconds: day, end: 0 };
}

export function Performance({ volume = "", query }: { volume?: string; query?: string }) {
  const [{ seconds, end }, show] = useState(linkedPeriod(query));
  const zoom: Zoom = (from, to) => show(between(from, to));
  return (
    <>
      <div class="periods" role="group" aria-label="Period">
        {Object.entries(volume ? { Live: 0, ...periods } : periods).map(([label, length]) => (
          <button
            key={label}
            aria-pressed={!end && length === seconds}
            onClick={() => show({ seconds: length, end: 0 })}
          >
            {label}
          </button>
        ))}
        {end > 0 && (
          <b>
            {minute(end - seconds)} to {minute(end)}
          </b>
        )}
      </div>
      {seconds ? (
        <Period volume={volume} seconds={seconds} end={end} zoom={zoom} />
      ) : (
        <Live volume={volume} />
      )}
    </>
  );
}

export const PerformancePage = () => (
  <>
    <Heading title="Performance" />
    <Performance />
  </>
);
