// A volume's snapshots, and what can be done with them.
import { useContext, useState } from "preact/hooks";
import { MapDisk, Unmap } from "./actions";
import { call, url } from "./api";
import { attachNew } from "./attach";
import { awaitsUpgrade } from "./fleet";
import { Action, Field, mayChange, SizeField, sizeOf, type Progress, type Values } from "./form";
import { bytes, count, number, timestamp } from "./format";
import { forChosenHost, HostField } from "./hostfields";
import { ExportImage } from "./images";
import { usePoll } from "./live";
import { Revert } from "./revert";
import type { Snapshot, Volume } from "./types";
import { Badge, Card, contains, Loaded, Search, Site, Status, Table, VolumeLink } from "./ui";

/** The gateway files its own snapshots under names that no schedule can have. */
const purposes = new Map([
  ["volume:clone", "Origin of a clone"],
  ["volume:history", "Kept for the history"],
]);

export const GroupField = ({ initial }: { initial: string[] }) => (
  <Field
    label="Volumes"
    name="volumes"
    required
    defaultValue={initial.join(", ")}
    hint="Snapshots of several volumes, separated by commas, are consistent with each other."
  />
);

export const groupOf = (value: Values) => value("volumes").match(/[^\s,]+/g) ?? [];

export function TakeSnapshot({ volume: v }: { volume: Volume }) {
  async function submit(value: Values) {
    await call("POST /v1/group-snapshots", {}, { name: value("name").trim(), volumes: groupOf(value) });
    location.hash = url`/volumes/${v.name}/protection`;
  }
  return (
    <Action
      label="Snapshot"
      title={`Take a snapshot of ${v.name}`}
      kind={v.mappings.length ? "primary" : undefined}
      submit={submit}
    >
      <Field label="Name" name="name" required />
      <GroupField initial={[v.name]} />
    </Action>
  );
}

const Flatten = ({ volume: v }: { volume: Volume }) => (
  <Action
    label="Flatten"
    title={`Flatten ${v.name}`}
    submit={() => call("POST /v1/volumes/{name}/flatten", { name: v.name })}
  >
    <p>Copy the data that this clone shares with its origin. Its existing snapshots still need the origin.</p>
    <p>Keep this tab open. You may close the dialog and follow the progress on the overview.</p>
  </Action>
);

function SnapshotActions({ snapshot: s, volume: v }: { snapshot: Snapshot; volume: Volume }) {
  const mayRevert = !awaitsUpgrade("revert", useContext(Site));
  const name = `${s.volume}@${s.name}`;
  async function clone(value: Values, { show }: Progress) {
    const request = { snapshot: s.uuid, name: value("name").trim(), size_bytes: sizeOf(value) };
    const [host, made] = await forChosenHost(value, () =>
      call("POST /v1/volumes/{name}/clone", { name: s.volume }, request),
    );
    if (host) show(await attachNew(made, host, "clone"));
    else location.hash = url`/volumes/${made.name}`;
  }
  return (
    <div class="actions">
      <Action label="Clone" title={`Clone ${name}`} lasting submit={clone}>
        <Field label="Name" name="name" required />
        <SizeField label="Size" hint={`Leave empty for ${bytes(s.size_bytes)}.`} unitOf={s.size_bytes} />
        <HostField optional />
      </Action>
      {s.mappings[0] ? <Unmap {...s.mappings[0]} volume={name} /> : <MapDisk name={name} />}
      <ExportImage name={name} size={s.size_bytes} />
      {mayRevert ? (
        !s.damage && <Revert volume={v} snapshot={s.name} />
      ) : (
        <Action
          label="Roll back"
          title={`Roll back to ${name}`}
          kind="danger"
          confirm={s.volume}
          submit={() => call("POST /v1/volumes/{name}/rollback", { name: s.volume }, { snapshot: s.uuid })}
        >
          <p>Writes since {timestamp(s.created)} are discarded. All snapshots are kept.</p>
          {v.mappings.length > 0 && <p>This volume is mapped. Unmap it first.</p>}
        </Action>
      )}
      <Action
        label="Delete"
        title={`Delete ${name}`}
        kind="danger"
        confirm={s.name}
        submit={() =>
          call("DELETE /v1/volumes/{name}/snapshots/{snapshot}", { name: s.volume, snapshot: s.uuid })
        }
      >
        <p>This cannot be undone. Clones of the snapshot are not affected.</p>
        {s.frees_bytes != null && <p>It frees about {bytes(s.frees_bytes)} in the bucket.</p>}
      </Action>
    </div>
  );
}

function Changes({ from, to, close }: { from?: Snapshot; to: Snapshot; close: () => void }) {
  const params = { name: to.volume, snapshot: to.uuid, from: from?.uuid };
  const diff = usePoll("GET /v1/volumes/{name}/snapshots/{snapshot}/diff", params, Infinity); // it reads two maps from the bucket
  return (
    <Card
      title={from ? `Changes from ${from.name} to ${to.name}` : `Data in ${to.name}`}
      actions={<button onClick={close}>Close</button>}
    >
      <Loaded from={diff}>
        {({ ranges, next_offset }) => (
          <>
            <Table
              rows={ranges}
              empty="Nothing was written."
              columns={{
                Offset: (r) => number(r.offset),
                Length: (r) => bytes(r.length),
                Change: (r) => (r.zero ? "Deallocated" : "Written"),
              }}
            />
            <p class="footnote">
              {next_offset && "More than "}
              {bytes(ranges.reduce((sum, r) => sum + r.length, 0))} in {count(ranges.length, "range")}.
            </p>
          </>
        )}
      </Loaded>
    </Card>
  );
}

export function Snapshots({ volume: v }: { volume: Volume }) {
  const snapshots = usePoll("GET /v1/volumes/{name}/snapshots", { name: v.name });
  const [compared, compare] = useState<string>();
  const [query, setQuery] = useState("");
  const live = snapshots.data?.filter((s) => !s.deleted) ?? [];
  const trashed = snapshots.data?.filter((s) => s.trashed).length ?? 0;
  const inTrash = new Set(useContext(Site)?.trashed.map((entry) => entry.name));
  function clones(s: Snapshot) {
    const names = s.clones.filter((name) => !inTrash.has(name));
    return names.length > 2 ? number(names.length) : names.join(", ") || "–";
  }
  const index = live.findIndex((s) => s.uuid === compared);
  const [from, to] = [live[index - 1], live[index]];
  if (to) return <Changes key={from?.uuid} from={from} to={to} close={() => compare(undefined)} />;
  return (
    <Card
      title="Snapshots"
      actions={
        <>
          {(live.length > 15 || query) && (
            <Search label="Filter snapshots" value={query} onInput={setQuery} />
          )}
          {v.origin && <Flatten volume={v} />}
        </>
      }
    >
      <Loaded from={snapshots}>
        {(all) => (
          <Table
            rows={all
              .toReversed()
              .filter((s) => !s.trashed && contains([s.name, s.schedule, timestamp(s.created)], query))}
            size={15}
            view={query}
            figures={["Frees"]}
            id={(s) => s.uuid}
            empty={
              query
                ? "No snapshot matches the filter."
                : "No snapshots. Take one to clone the volume or to revert it later."
            }
            columns={{
              Name: (s) => (
                <>
                  {s.name}
                  <small>
                    {s.schedule ? (purposes.get(s.schedule) ?? "Scheduled") : "Manual"}
                    {s.group && ", in a group"}
                    {s.mappings.length > 0 && ", mapped"}
                  </small>
                </>
              ),
              Taken: (s) => <time>{timestamp(s.created)}</time>,
              Stored: (s) =>
                s.deleted ? (
                  <Badge>Deleted</Badge>
                ) : s.damage ? (
                  <Status tone="critical" title="Damaged" />
                ) : (
                  <Status
                    tone={s.level === "object" ? "ok" : "warning"}
                    title={s.level === "object" ? "In the bucket" : "Uploading"}
                  />
                ),
              Frees: (s) =>
                s.frees_bytes == null ? <span title="Not measured yet">–</span> : bytes(s.frees_bytes),
              Clones: clones,
              Changes: (s) => !s.deleted && <button onClick={() => compare(s.uuid)}>Show</button>,
              Actions:
                mayChange() &&
                ((s) => (s.deleted ? "Kept for its clones" : <SnapshotActions snapshot={s} volume={v} />)),
            }}
          />
        )}
      </Loaded>
      {trashed > 0 && (
        <p class="footnote">
          The <a href="#/trash">trash</a> keeps {count(trashed, "deleted snapshot")}.
        </p>
      )}
      {v.origin && (
        <p class="footnote">
          This volume is a clone of snapshot {v.origin.snapshot} of{" "}
          {v.origin.deleted ? `the deleted volume ${v.origin.volume}` : <VolumeLink name={v.origin.volume} />}
          .
        </p>
      )}
    </Card>
  );
}

export function RecoveryDrill({ target }: { target: string }) {
  return (
    <Action
      label="Recovery drill"
      admin
      submit={(value) =>
        call(
          "POST /v1/targets/{target}/luns",
          { target },
          { from: value("from").trim(), volume: value("snapshot").trim() },
        )
      }
    >
      <p>Map a snapshot from another site's bucket, read-only. That site keeps serving the volume.</p>
      <Field label="Bucket URL" name="from" required />
      <Field label="Snapshot" name="snapshot" required placeholder="VOLUME@SNAPSHOT" />
    </Action>
  );
}
