// Snapshot schedules.
import { call } from "./api";
import { Action, Field, mayChange, Select, type Values } from "./form";
import { count, number, sentence, timestamp } from "./format";
import { usePoll } from "./live";
import { GroupField, groupOf } from "./snapshots";
import type { Schedule } from "./types";
import { Card, Loaded, Notice, Table } from "./ui";

const tiers = ["hourly", "daily", "weekly", "monthly", "yearly"] as const;

function interval(seconds: number) {
  const units = Object.entries({ week: 604800, day: 86400, hour: 3600, minute: 60 });
  const [name, unit] = units.find(([, length]) => seconds % length === 0) ?? ["second", 1];
  return count(seconds / unit, name);
}

const describeTimes = (s: Schedule) => (
  <>
    {interval(s.every_seconds)}
    {(s.at || s.time_zone) && (
      <small>
        Days begin at {s.at ?? "00:00"} {s.time_zone ?? "UTC"}
      </small>
    )}
  </>
);

const describeKept = (s: Schedule) =>
  [
    s.keep && `${number(s.keep)} latest`,
    ...tiers.map((tier) => s[`keep_${tier}`] && `${s[`keep_${tier}`]} ${tier}`),
    s.history_seconds && `${interval(s.history_seconds)} of history`,
  ]
    .filter(Boolean)
    .join(", ");

const Keep = ({ label, name, initial }: { label: string; name: string; initial?: number }) => (
  <Field label={label} name={name} type="number" min={0} placeholder="0" defaultValue={initial || ""} />
);

const describeVolumes = ({ select, volumes }: Schedule) =>
  select
    ? [
        "each volume",
        select.prefix && `named ${select.prefix}*`,
        select.labels && `with ${select.labels.join(" and ")}`,
        select.exclude_labels && `without ${select.exclude_labels.join(" or ")}`,
        `(${number(volumes.length)} now)`,
      ]
        .filter(Boolean)
        .join(" ")
    : volumes.join(", ");

const SelectionFields = ({ old }: { old?: Schedule }) => (
  <>
    <Field
      label="Prefix"
      name="prefix"
      defaultValue={old?.select?.prefix}
      hint="Without a prefix or labels, the schedule covers all volumes, present and future."
    />
    <div class="pair">
      <Field
        label="With all labels"
        name="labels"
        placeholder="tier=gold, team"
        defaultValue={old?.select?.labels?.join(", ")}
      />
      <Field label="Without labels" name="exclude" defaultValue={old?.select?.exclude_labels?.join(", ")} />
    </div>
    <Field
      label="Least history in hours"
      name="history"
      type="number"
      min={0}
      step="any"
      defaultValue={old?.history_seconds ? old.history_seconds / 3600 : ""}
    />
  </>
);

/** Unchanged text keeps the old labels, whose values may contain commas. */
const termsOf = (text: string, old?: string[]) =>
  text === old?.join(", ")
    ? old
    : text
        .split(",")
        .map((term) => term.trim())
        .filter(Boolean);

const selectionOf = (value: Values, old?: Schedule) => ({
  select: {
    prefix: value("prefix").trim(),
    labels: termsOf(value("labels"), old?.select?.labels),
    exclude_labels: termsOf(value("exclude"), old?.select?.exclude_labels),
  },
  history_seconds: Math.round(Number(value("history")) * 3600),
});

function EditSchedule({ volume, old }: { volume?: string; old?: Schedule }) {
  const group = volume && !old?.select ? (old?.volumes ?? [volume]) : undefined;
  const every = old?.every_seconds ?? 0;
  const choices = [900, 3600, 21600, 86400, 604800, every].map((s) => [s, interval(s)] as const);
  async function submit(value: Values) {
    const request = {
      name: old?.name ?? value("name").trim(),
      ...(group ? { volumes: groupOf(value) } : selectionOf(value, old)),
      every_seconds: Number(value("every")),
      offset_seconds: Math.round(Number(value("offset")) * 60),
      keep: Number(value("keep")),
      keep_hourly: Number(value("hourly")),
      keep_daily: Number(value("daily")),
      keep_weekly: Number(value("weekly")),
      keep_monthly: Number(value("monthly")),
      keep_yearly: Number(value("yearly")),
      at: value("at"),
      time_zone: value("zone").trim(),
      replace: !!old,
    };
    if (!value("prune")) {
      const { would_delete: doomed } = await call("POST /v1/schedules", {}, { ...request, dry_run: true });
      if (doomed?.length)
        throw new Error(
          `these settings delete ${count(doomed.length, "existing snapshot")}, such as ${doomed.slice(0, 3).join(", ")}. Keep more, or allow the deletion.`,
        );
    }
    await call("POST /v1/schedules", {}, request);
  }
  return (
    <Action label={old ? "Change" : "Add schedule"} title={old && `Change ${old.name}`} submit={submit}>
      {!old && <Field label="Name" name="name" required placeholder={volume ? `${volume}-auto` : "auto"} />}
      {group ? <GroupField initial={group} /> : <SelectionFields old={old} />}
      <fieldset>
        <legend>Snapshots to keep</legend>
        <Keep label="Latest" name="keep" initial={old?.keep} />
        {tiers.map((tier) => (
          <Keep key={tier} label={sentence(tier)} name={tier} initial={old?.[`keep_${tier}`]} />
        ))}
      </fieldset>
      <Select
        label="Take one every"
        name="every"
        options={{ ...Object.fromEntries(choices), 0: "Period of the shortest tier, or else a day" }}
        initial={String(every)}
      />
      <div class="pair">
        <Field
          label="Time zone"
          name="zone"
          placeholder="UTC"
          defaultValue={old?.time_zone}
          suggestions={Intl.supportedValuesOf("timeZone")}
        />
        <Field label="Days begin at" name="at" type="time" defaultValue={old?.at} />
      </div>
      {!!old?.offset_seconds && (
        <Field
          label="Offset in minutes"
          name="offset"
          type="number"
          min={0}
          step="any"
          defaultValue={old.offset_seconds / 60}
          hint="Set it to 0 to use tiers or a time zone."
        />
      )}
      <label class="check">
        <input type="checkbox" name="prune" />
        Allow deleting existing snapshots
      </label>
    </Action>
  );
}

/** Lists the schedules of a volume, or without one those that select their volumes. */
export function Schedules({ volume }: { volume?: string }) {
  const schedules = usePoll("GET /v1/schedules");
  return (
    <Card
      title={volume ? "Snapshot schedules" : "Schedules by label or prefix"}
      actions={<EditSchedule volume={volume} />}
    >
      <Loaded from={schedules}>
        {(all) => (
          <Table
            rows={all.filter((s) => (volume ? s.volumes.includes(volume) : s.select))}
            id={(s) => s.name}
            empty={
              volume ? "No snapshots are taken automatically." : "New volumes get no snapshots automatically."
            }
            columns={{
              Name: (s) => s.name,
              Volumes: describeVolumes,
              Every: describeTimes,
              Keeps: describeKept,
              Next: (s) => (s.error ? <Notice>Failing: {s.error}</Notice> : <time>{timestamp(s.next)}</time>),
              Actions:
                mayChange() &&
                ((s) => (
                  <div class="actions">
                    <EditSchedule volume={volume} old={s} />
                    <Action
                      label="Delete"
                      title={`Delete schedule ${s.name}`}
                      kind="danger"
                      submit={() => call("DELETE /v1/schedules/{schedule}", { schedule: s.name })}
                    >
                      <p>Stop taking these snapshots of {describeVolumes(s)}. Existing ones are kept.</p>
                    </Action>
                  </div>
                )),
            }}
          />
        )}
      </Loaded>
    </Card>
  );
}
