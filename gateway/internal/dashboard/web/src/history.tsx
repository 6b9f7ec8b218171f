// A volume's history: the window as a timeline, and restores to a time in it.
import { useContext, useState } from "preact/hooks";
import { call } from "./api";
import { upgradePending } from "./fleet";
import { Action, Field, mayChange, TimeField, timeOf, type Progress, type Values } from "./form";
import { bytes, count, duration, timestamp } from "./format";
import { usePoll } from "./live";
import { Revert } from "./revert";
import type { HistoryWindow, Snapshot, Timeline, Volume } from "./types";
import { Card, Empty, Facts, Loaded, Notice, Site, VolumeLink } from "./ui";

const timelinePollMs = 60_000; // each poll lists the window in the bucket
const maxMarkers = 200;

const iso = (ms: number) => new Date(ms).toISOString();

const SetHistory = ({ volume: v }: { volume: Volume }) => (
  <Action
    label="Set history"
    submit={(value) =>
      call("PATCH /v1/volumes/{name}", { name: v.name }, { history_seconds: Number(value("hours")) * 3600 })
    }
  >
    <Field
      label="Hours to keep"
      name="hours"
      type="number"
      step="any"
      min={0}
      max={720}
      required
      defaultValue={String(v.history ? v.history.seconds / 3600 : 24)}
      hint="A lower value discards the older states for good, and 0 discards all."
    />
  </Action>
);

function Restore({ volume: v, at }: { volume: Volume; at: number }) {
  const chosen = (value: Values) => timeOf(value, at);
  const asOf = (result: Volume) => <time>{result.as_of && timestamp(result.as_of)}</time>;
  const time = <TimeField initial={at} />;
  const mayRevert = !upgradePending(useContext(Site));
  async function clone(value: Values, { show }: Progress) {
    const made = await call(
      "POST /v1/volumes/{name}/clone",
      { name: v.name },
      { name: value("name").trim(), at: chosen(value) },
    );
    show(
      <p>
        <VolumeLink name={made.name} /> holds the state as of {asOf(made)}.
      </p>,
    );
  }
  async function rollBack(value: Values, { show }: Progress) {
    const result = await call("POST /v1/volumes/{name}/rollback", { name: v.name }, { at: chosen(value) });
    show(<p>The volume is rolled back to its state as of {asOf(result)}.</p>);
  }
  return (
    <>
      <Action label="Clone at a time" submit={clone}>
        {time}
        <Field label="Name" name="name" required />
      </Action>
      {mayRevert ? (
        <Revert volume={v} at={at} />
      ) : (
        <Action label="Roll back to a time" kind="danger" confirm={v.name} submit={rollBack}>
          {time}
          <p>Later writes are discarded. The history keeps them until they leave the window.</p>
          {v.mappings.length > 0 && <p>This volume is mapped. Unmap it first.</p>}
        </Action>
      )}
    </>
  );
}

interface TrackProps {
  timeline: Timeline;
  snapshots: Snapshot[];
  at: number;
  select: (at: number) => void;
}

/** The write rate over the window, the snapshots in it, and a slider that selects a time. */
function Track({ timeline: t, snapshots, at, select }: TrackProps) {
  const w = t.window;
  const end = Date.parse(w.end);
  const first = Date.parse(t.writes[0]?.start ?? w.end);
  const opened = Date.parse(w.start ?? w.end);
  const start = opened > end ? first : Math.max(first, opened); // a wrong clock may have dated it
  const share = (ms: number) => (100 * (Math.min(Math.max(ms, start), end) - start)) / (end - start || 1);
  const peak = Math.max(0, ...t.writes.map((x) => x.bytes));
  const rate = (n: number) => `${bytes(n / t.interval_seconds)}/s`;
  const marked = snapshots
    .filter((s) => !s.deleted && Date.parse(s.created) >= start && Date.parse(s.created) <= end)
    .slice(-maxMarkers);
  const selected = t.writes.findLast((x) => Date.parse(x.start) <= at);
  return (
    <div class="timeline">
      <div class="inline">
        <span class="legend">
          <i class="writes" />
          Writes, peak <b>{rate(peak)}</b>
          {t.sampled && " (estimated)"}
        </span>
        <span class="legend">
          <i class="marker" />
          {count(marked.length, "snapshot")}
        </span>
        <span class="legend">
          <i class="cursor" />
          <time>{timestamp(iso(at))}</time> <b>{rate(selected?.bytes ?? 0)}</b>
        </span>
      </div>
      <div class="track">
        {t.writes
          .filter((x) => x.bytes > 0)
          .map((x) => {
            const [from, to] = [Date.parse(x.start), Date.parse(x.start) + t.interval_seconds * 1000];
            const box = { left: `${share(from)}%`, right: `${100 - share(to)}%` };
            return (
              <i key={x.start} class="writes" style={{ ...box, height: `${(100 * x.bytes) / peak}%` }} />
            );
          })}
        {t.gaps?.map((g) => (
          <i
            key={g.from}
            class="gap"
            style={{
              left: `${share(Date.parse(g.from))}%`,
              right: `${100 - share(Date.parse(g.to ?? w.end))}%`,
            }}
          />
        ))}
        <i class="cursor" style={{ left: `${share(at)}%` }} />
        <input
          type="range"
          aria-label="Time in the history"
          aria-valuetext={timestamp(iso(at))}
          min={Math.ceil(start / 1000)}
          max={Math.floor(end / 1000)}
          value={Math.floor(at / 1000)}
          onInput={(e) => select(Number(e.currentTarget.value) * 1000)}
        />
      </div>
      <div class="markers">
        {marked.map((s) => (
          <i
            key={s.uuid}
            class="marker"
            role="img"
            aria-label={`Snapshot ${s.name}`}
            title={`${s.name}, ${timestamp(s.created)}`}
            style={{ left: `${share(Date.parse(s.created))}%` }}
          />
        ))}
      </div>
      <div class="ticks">
        {[start, (start + end) / 2, end].map((ms, i) => (
          <small key={i}>{timestamp(iso(ms))}</small>
        ))}
      </div>
    </div>
  );
}

function Window({ volume: v, window: w }: { volume: Volume; window: HistoryWindow }) {
  const timeline = usePoll("GET /v1/volumes/{name}/timeline", { name: v.name }, timelinePollMs);
  const snapshots = usePoll("GET /v1/volumes/{name}/snapshots", { name: v.name }, timelinePollMs);
  const [selected, select] = useState<number>();
  const at = selected ?? Math.floor(Date.parse(timeline.data?.window.end ?? w.end) / 1000) * 1000;
  return (
    <Card
      title="History"
      actions={
        <>
          <Restore volume={v} at={at} />
          <SetHistory volume={v} />
        </>
      }
    >
      {w.clock_stepped && (
        <Notice>The clock was stepped, so some times in the history are out of order.</Notice>
      )}
      <Loaded from={timeline}>
        {(t) => (
          <>
            {t.gaps?.map((g) => (
              <Notice key={g.from}>
                The history has a gap from {timestamp(g.from)} to {g.to ? timestamp(g.to) : "now"}: {g.reason}
              </Notice>
            ))}
            {t.window.start && (
              <Track timeline={t} snapshots={snapshots.data ?? []} at={at} select={select} />
            )}
            <Facts
              of={{
                Window: `${duration(w.seconds)}, reaches back to ${timestamp(iso(Date.parse(w.start ?? w.end) + 999))}`,
                Granularity: `${duration(t.granularity_seconds)} or finer (the recovery point)`,
                Cost: `${t.measured ? "" : "About "}${bytes(t.kept_bytes)}, ${t.monthly_cost.toFixed(2)} ${t.currency} a month`,
                Note: t.cost_note,
              }}
            />
          </>
        )}
      </Loaded>
      {mayChange() && (
        <p class="footnote">Select a time on the timeline, then clone the volume or revert it.</p>
      )}
    </Card>
  );
}

export const VolumeHistory = ({ volume: v }: { volume: Volume }) =>
  v.history?.start ? (
    <Window volume={v} window={v.history} />
  ) : (
    <Card title="History" actions={<SetHistory volume={v} />}>
      <Empty>
        {v.history
          ? `History is on for ${duration(v.history.seconds)}. It begins once its first state is in the bucket.`
          : "History is off. Turn it on to clone or revert the volume as of any time."}
      </Empty>
    </Card>
  );
