// A volume's snapshot schedules.
import { call, url } from "./api";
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
  ]
    .filter(Boolean)
    .join(", ");

const Keep = ({ label, name, initial }: { label: string; name: string; initial?: number }) => (
  <Field label={label} name={name} type="number" min={0} placeholder="0" defaultValue={initial || ""} />
);

function EditSchedule({ volume, old }: { volume: string; old?: Schedule }) {
  const every = old?.every_seconds ?? 0;
  const choices = [900, 3600, 21600, 86400, 604800, every].map((s) => [s, interval(s)] as const);
  async function submit(value: Values) {
    const request = {
      name: old?.name ?? value("name").trim(),
      volumes: groupOf(value),
      every_seconds: Number(value("every")),
      offset_seconds: Math.round(Number(value("offset")) * 60),
      keep: Number(value("keep")),
      ...Object.fromEntries(tiers.map((tier) => [`keep_${tier}`, Number(value(tier))])),
      at: value("at"),
      time_zone: value("zone").trim(),
      replace: !!old,
    };
    if (!value("prune")) {
      const { would_delete: doomed } = await call<Schedule>("POST", "v1/schedules", {
        ...request,
        dry_run: true,
      });
      if (doomed?.length)
        throw new Error(
          `these settings delete ${count(doomed.length, "existing snapshot")}, such as ${doomed.slice(0, 3).join(", ")}. Keep more, or allow the deletion.`,
        );
    }
    await call("POST", "v1/schedules", request);
  }
  return (
    <Action label={old ? "Change" : "Add schedule"} title={old && `Change ${old.name}`} submit={submit}>
      {!old && <Field label="Name" name="name" required placeholder={`${volume}-auto`} />}
      <GroupField initial={old?.volumes ?? [volume]} />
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

export function Schedules({ volume }: { volume: string }) {
  const schedules = usePoll<Schedule[]>("v1/schedules");
  return (
    <Card title="Snapshot schedules" actions={<EditSchedule volume={volume} />}>
      <Loaded from={schedules}>
        {(all) => (
          <Table
            rows={all.filter((s) => s.volumes.includes(volume))}
            id={(s) => s.name}
            empty="No snapshots are taken automatically."
            columns={{
              Name: (s) => s.name,
              Volumes: (s) => s.volumes.join(", "),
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
                      submit={() => call("DELETE", url`v1/schedules/${s.name}`)}
                    >
                      <p>Stop taking these snapshots of {s.volumes.join(", ")}. Existing ones are kept.</p>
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
