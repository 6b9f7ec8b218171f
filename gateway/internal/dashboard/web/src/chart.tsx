import { useEffect, useRef, useState } from "preact/hooks";
import uPlot from "uplot";
import "uplot/dist/uPlot.min.css";
import { clock, count, eventTitle, timestamp } from "./format";
import type { Event, Metric, Point, SlowPeriod } from "./types";
import { Card } from "./ui";

// These colours suit both themes.
const colors = ["#4f7df5", "#c266d9", "#e08a1e", "#1fa98c", "#788397"];
const eventColors: Record<string, string> = { error: "#e5484d", warning: "#e08a1e" };
const axis = {
  stroke: "#788397",
  font: "11px Inter, system-ui",
  ticks: { show: false },
  grid: { stroke: "#78839728", width: 1 },
};
const height = 160;

/** What the charts of one period share. Times are in Unix seconds. */
export interface Axis {
  step?: number;
  events?: Event[];
  slow?: SlowPeriod[];
  zoom?: (from: number, to: number) => void;
}

const secondsOf = (e: Event) => Date.parse(e.time) / 1000;
const stamp = (seconds: number) => timestamp(new Date(seconds * 1000).toISOString());

function tickLabel(seconds: number, spacing: number) {
  const time = clock(seconds * 1000);
  if (time === "00:00:00") return stamp(seconds).replace(/,.*/, "");
  return spacing < 60 ? time : time.slice(0, 5);
}

/** A sample between two gaps has no line, so it needs a dot. */
function lonePoints(plot: uPlot, series: number) {
  const values = Array.from(plot.data[series] ?? []);
  return values.flatMap((y, i) => (y != null && values[i - 1] == null && values[i + 1] == null ? [i] : []));
}

function drawMarks(plot: uPlot, { events = [], slow = [] }: Axis) {
  const { ctx, bbox } = plot;
  const x = (time: number) =>
    Math.min(Math.max(plot.valToPos(time, "x", true), bbox.left), bbox.left + bbox.width);
  const size = 4 * devicePixelRatio;
  ctx.save();
  ctx.fillStyle = "#e5484d1c";
  for (const p of slow)
    ctx.fillRect(x(p.start) - size / 2, bbox.top, x(p.end) - x(p.start) + size, bbox.height);
  for (const severity of ["info", "warning", "error"]) {
    ctx.fillStyle = eventColors[severity] ?? axis.stroke;
    for (const e of events.filter((e) => e.severity === severity))
      ctx.fill(new Path2D(`M${x(secondsOf(e))} ${bbox.top}l${size} ${-2 * size}h${-2 * size}z`));
  }
  ctx.restore();
}

interface Props extends Axis {
  title: string;
  samples: Point[];
  /** What the legend shows while the pointer is elsewhere. The default is the latest sample. */
  current?: Partial<Point>;
  series: Record<string, Metric>;
  format: (value: number) => string;
  max?: number;
  binary?: boolean;
}

/** A time series. Its legend shows the sample under the pointer, or the current values. */
export function Chart({ title, samples, current, series, format, max, binary, ...shared }: Props) {
  const { step = 0, events = [] } = shared;
  const latest = useRef(shared);
  latest.current = shared;
  const [pointed, setPointed] = useState<Event[]>([]);
  const box = useRef<HTMLDivElement>(null);
  const plot = useRef<uPlot>();
  const [cursor, setCursor] = useState<number | null>();
  const metrics = Object.values(series);

  useEffect(() => {
    const element = box.current;
    if (!element) return;
    const chart = new uPlot(
      {
        width: element.clientWidth,
        height,
        legend: { show: false },
        cursor: {
          y: false,
          drag: { x: !!shared.zoom, setScale: false },
          sync: { key: "volume", filters: { pub: (type) => type === "mousemove" } },
        },
        scales: {
          x: {
            range: (plot, first, widened) => {
              const last = plot.data[0][plot.data[0].length - 1] ?? widened; // uPlot widens a single sample
              const { step = 0, events = [] } = latest.current;
              const start = (plot.data[0][0] ?? first) - step / 2;
              return [Math.min(start, last - 60), Math.max(last + step / 2, ...events.map(secondsOf))];
            },
          },
          y: { range: (_, _low, high) => [0, max ?? (high * 1.15 || 1)] },
        },
        axes: [
          {
            ...axis,
            size: 28,
            space: 90,
            grid: { show: false },
            values: (_, ticks, _axis, _space, spacing) => ticks.map((t) => tickLabel(t, spacing)),
          },
          {
            ...axis,
            size: 68,
            space: 26,
            values: (_, ticks) => ticks.map(format),
            ...(binary && { incrs: Array.from({ length: 56 }, (_, i) => 2 ** i) }),
          },
        ],
        series: [
          {},
          ...metrics.map((_, i) => ({
            stroke: colors[i],
            fill: `${colors[i]}1c`,
            width: 1.5,
            points: { filter: lonePoints },
          })),
        ],
        hooks: {
          drawAxes: [(u) => drawMarks(u, latest.current)],
          setCursor: [
            (u) => {
              const near = (e: Event) => Math.abs(u.valToPos(secondsOf(e), "x") - (u.cursor.left ?? -10)) < 6;
              setCursor(u.cursor.idx);
              setPointed(latest.current.events?.filter(near) ?? []);
            },
          ],
          setSelect: [
            (u) => {
              const { left, width } = u.select;
              if (width > 5) latest.current.zoom?.(u.posToVal(left, "x"), u.posToVal(left + width, "x"));
            },
          ],
        },
      },
      [[], ...metrics.map(() => [])],
      element,
    );
    plot.current = chart;
    const observer = new ResizeObserver(() => chart.setSize({ width: element.clientWidth, height }));
    observer.observe(element);
    return () => {
      observer.disconnect();
      chart.destroy();
    };
  }, []);
  useEffect(
    () =>
      plot.current?.setData([
        samples.map((s) => s.time - step / 2),
        ...metrics.map((m) => samples.map((s) => s[m])),
      ]),
    [samples],
  );

  const legend = Object.entries(series).map(([label, metric], i) => {
    const value = (cursor == null && current ? current : samples.at(cursor ?? -1))?.[metric];
    return (
      <span key={label} class="legend">
        <i style={{ background: colors[i] }} />
        {label} <b>{value == null ? "–" : format(value)}</b>
      </span>
    );
  });
  const peak = Math.max(0, ...samples.flatMap((s) => metrics.map((m) => s[m] ?? 0)));
  const time = cursor == null ? undefined : samples[cursor]?.time;
  const marked = events.length ? `, ${count(events.length, "event")}` : "";
  const crowded = legend.length > 2;
  return (
    <Card title={title} actions={!crowded && legend}>
      <small class="pointed">
        {time && [stamp(time - step), ...new Set(pointed.map((e) => eventTitle(e.type)))].join(" · ")}
      </small>
      <div class="chart" ref={box} role="img" aria-label={`${title}, peak ${format(peak)}${marked}`} />
      {crowded && <div class="legends">{legend}</div>}
    </Card>
  );
}
