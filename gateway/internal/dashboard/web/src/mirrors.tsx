// The state of mirrors: for one volume, and for the site.
import { duration, number, words } from "./format";
import type { Overview, Volume, VolumeMirror } from "./types";
import { Card, Empty, Status, Table, type Tone } from "./ui";

/** The states, from the best to the worst. */
const tones: Record<string, Tone> = {
  current: "ok",
  syncing: "info",
  unknown: "neutral",
  failing: "warning",
  unmirrored: "warning",
  diverged: "critical",
};
const rank = (m: VolumeMirror) => Object.keys(tones).indexOf(m.state);

export const State = ({ state }: { state: string }) => (
  <Status tone={tones[state] ?? "neutral"} title={words(state)} />
);

export function lag(m: Pick<VolumeMirror, "state" | "lag_seconds">) {
  if (m.state === "diverged") return "No longer updated";
  if (m.state === "unmirrored") return "No second copy";
  if (m.state === "unknown") return "Unknown";
  return m.lag_seconds > 0 ? duration(m.lag_seconds) : "None";
}

export const VolumeMirrors = ({ volume: { mirrors } }: { volume: Volume }) =>
  mirrors ? (
    <Card title="Mirrors">
      <Table
        rows={mirrors}
        empty=""
        columns={{
          Mirror: (m) => m.name,
          State: (m) => <State state={m.state} />,
          "Behind the bucket": lag,
        }}
      />
      {mirrors.map(
        (m) =>
          m.error && (
            <p key={m.name} class="footnote">
              Mirror {m.name}: {m.error}.
            </p>
          ),
      )}
    </Card>
  ) : (
    <Card title="Mirrors" actions={<a href="#/recovery">Manage mirrors</a>}>
      <Empty>No mirror protects this volume against the loss of its bucket.</Empty>
    </Card>
  );

/** Each mirror, with the state and the lag of the volume that is worst off. */
export function SiteMirrors({ overview }: { overview: Overview }) {
  const all = overview.volumes.flatMap((v) => v.mirrors ?? []);
  const rows = [...new Set(all.map((m) => m.name))].sort().map((name) => {
    const copies = all.filter((m) => m.name === name);
    const worst = copies.reduce((a, b) => ((rank(b) - rank(a) || b.lag_seconds - a.lag_seconds) > 0 ? b : a));
    return { ...worst, volumes: copies.length, current: copies.filter((m) => m.state === "current").length };
  });
  return rows.length ? (
    <Card title="Mirrors">
      <Table
        rows={rows}
        empty=""
        columns={{
          Mirror: (m) => m.name,
          State: (m) => <State state={m.state} />,
          "Current volumes": (m) => `${number(m.current)} of ${number(m.volumes)}`,
          "Behind the bucket": lag,
        }}
      />
    </Card>
  ) : null;
}
