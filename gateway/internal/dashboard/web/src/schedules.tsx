// A volume's snapshot schedules.
import { call, url } from "./api";
import { Action, Field, mayChange, Select, type Values } from "./form";
import { count, timestamp } from "./format";
import { usePoll } from "./live";
import { GroupField, groupOf } from "./snapshots";
import type { Schedule } from "./types";
import { Card, Loaded, Notice, Table } from "./ui";

function interval(seconds: number) {
  const units = Object.entries({ week: 604800, day: 86400, hour: 3600, minute: 60 });
  const [name, unit] = units.find(([, length]) => seconds % length === 0) ?? ["second", 1];
  return count(seconds / unit, name);
}

function EditSchedule({ volume, old }: { volume: string; old?: Schedule }) {
  const every = old?.every_seconds ?? 3600;
  const choices = [900, 3600, 21600, 86400, 604800, every].map((s) => [s, interval(s)] as const);
  const submit = (value: Values) =>
    call("POST", "v1/schedules", {
      name: old?.name ?? value("name").trim(),
      volumes: groupOf(value),
      every_seconds: Number(value("every")),
      offset_seconds: Math.round(Number(value("offset")) * 60),
      keep: Number(value("keep")),
      replace: !!old,
    });
  return (
    <Action label={old ? "Change" : "Add schedule"} title={old && `Change ${old.name}`} submit={submit}>
      {!old && <Field label="Name" name="name" required placeholder={`${volume}-hourly`} />}
      <GroupField initial={old?.volumes ?? [volume]} />
      <div class="pair">
        <Select label="Every" name="every" options={Object.fromEntries(choices)} initial={String(every)} />
        <Field
          label="Offset in minutes"
          name="offset"
          type="number"
          min={0}
          step="any"
          defaultValue={(old?.offset_seconds ?? 0) / 60}
          hint="Days begin at 00:00 UTC."
        />
      </div>
      <Field
        label="Snapshots to keep"
        name="keep"
        type="number"
        min={1}
        required
        defaultValue={old?.keep ?? 24}
        hint="Older snapshots of this schedule are deleted at once."
      />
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
              Every: (s) => interval(s.every_seconds),
              Keeps: (s) => count(s.keep, "snapshot"),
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
