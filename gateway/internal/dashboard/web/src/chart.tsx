import { useEffect, useRef, useState } from "preact/hooks";
import uPlot from "uplot";
import "uplot/dist/uPlot.min.css";
import { clock } from "./format";
import type { Metric, Sample } from "./types";
import { Card } from "./ui";

// These colours suit both themes.
const colors = ["#4f7df5", "#c266d9"];
const axis = {
  stroke: "#788397",
  font: "11px Inter, system-ui",
  ticks: { show: false },
  grid: { stroke: "#78839728", width: 1 },
};
const height = 160;

interface Props {
  title: string;
  samples: Sample[];
  series: Record<string, Metric>;
  format: (value: number) => string;
  max?: number;
  binary?: boolean;
}

/** A time series. Its legend shows the sample under the pointer, or the latest. */
export function Chart({ title, samples, series, format, max, binary }: Props) {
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
        cursor: { y: false, drag: { x: false }, sync: { key: "volume" } },
        scales: {
          x: {
            range: (plot, first, widened) => {
              const last = plot.data[0][plot.data[0].length - 1] ?? widened; // uPlot widens a single sample
              return [Math.min(first, last - 60), last];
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
            values: (_, ticks) => ticks.map((t) => clock(t * 1000)),
          },
          {
            ...axis,
            size: 68,
            space: 26,
            values: (_, ticks) => ticks.map(format),
            ...(binary && { incrs: Array.from({ length: 40 }, (_, i) => 2 ** i) }),
          },
        ],
        series: [{}, ...metrics.map((_, i) => ({ stroke: colors[i], fill: `${colors[i]}1c`, width: 2 }))],
        hooks: { setCursor: [(u) => setCursor(u.cursor.idx)] },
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
      plot.current?.setData([samples.map((s) => s.time), ...metrics.map((m) => samples.map((s) => s[m]))]),
    [samples],
  );

  const legend = Object.entries(series).map(([label, metric], i) => {
    const value = samples.at(cursor ?? -1)?.[metric];
    return (
      <span key={label} class="legend">
        <i style={{ background: colors[i] }} />
        {label} <b>{value == null ? "–" : format(value)}</b>
      </span>
    );
  });
  const peak = Math.max(0, ...samples.flatMap((s) => metrics.map((m) => s[m] ?? 0)));
  return (
    <Card title={title} actions={legend}>
      <div class="chart" ref={box} role="img" aria-label={`${title}, peak ${format(peak)}`} />
    </Card>
  );
}
