// A volume's history: the window as a timeline, and restores to a time in it.
import { useContext, useState } from "preact/hooks";
import { call } from "./api";
import { attachNew } from "./attach";
import { awaitsUpgrade } from "./fleet";
import { Action, Field, mayChange, TimeField, timeOf, type Progress, type Values } from "./form";
import { bytes, duration, timestamp } from "./format";
import { forChosenHost, HostField } from "./hostfields";
import { usePoll } from "./live";
import { Revert } from "./revert";
import { reach, timelinePollMs, Track } from "./timeline";
import type { HistoryWindow, Volume } from "./types";
import { Card, Empty, Facts, Loaded, Notice, Site, VolumeLink } from "./ui";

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
  const mayRevert = !awaitsUpgrade("revert", useContext(Site));
  async function clone(value: Values, { show }: Progress) {
    const request = { name: value("name").trim(), at: chosen(value) };
    const [host, made] = await forChosenHost(value, () =>
      call("POST /v1/volumes/{name}/clone", { name: v.name }, request),
    );
    show(
      <>
        <p>
          <VolumeLink name={made.name} /> holds the state as of {asOf(made)}.
        </p>
        {host && (await attachNew(made, host, "clone"))}
      </>,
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
        <HostField optional />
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
                Window: reach(w),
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
