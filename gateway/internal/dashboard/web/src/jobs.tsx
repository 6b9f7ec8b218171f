// Changes to one volume, apart from its policy, mappings, limits and snapshots.
import { call, url } from "./api";
import { labelsOf, parseLabels, sum } from "./fleet";
import { Action, Field, Lines, Select, type Values } from "./form";
import { bytes, count } from "./format";
import type { Volume } from "./types";
import { Notice } from "./ui";

interface Props {
  volume: Volume;
}

export function Rename({ volume: v }: Props) {
  async function submit(value: Values) {
    const { name } = await call(
      "POST /v1/volumes/{name}/rename",
      { name: v.uuid },
      { name: value("name").trim() },
    );
    location.replace(url`#/volumes/${name}/manage`);
  }
  return (
    <Action label="Rename" title={`Rename ${v.name}`} submit={submit}>
      <Field
        label="New name"
        name="name"
        required
        defaultValue={v.name}
        hint="Mappings and sessions stay as they are."
      />
    </Action>
  );
}

export function ChangeLabels({ volume: v }: Props) {
  // Only the difference is sent, so that labels which a program sets meanwhile are kept.
  async function submit(value: Values) {
    const [old, wanted] = [v.labels ?? {}, parseLabels(value("labels"))];
    await call(
      "PATCH /v1/volumes/{name}/labels",
      { name: v.uuid },
      {
        set: Object.fromEntries(Object.entries(wanted).filter(([key, text]) => old[key] !== text)),
        remove: Object.keys(old).filter((key) => !Object.hasOwn(wanted, key)),
      },
    );
  }
  return (
    <Action label="Change labels" title={`Labels of ${v.name}`} submit={submit}>
      <Lines label="Labels" name="labels" hint="One KEY=VALUE per line." initial={labelsOf(v).join("\n")} />
    </Action>
  );
}

export const setProtection = (v: { uuid: string }, on: boolean) =>
  call(`${on ? "PUT" : "DELETE"} /v1/volumes/{name}/protection`, { name: v.uuid });

export const Protect = ({ volume: v }: Props) => (
  <Action label={v.protected ? "Unprotect" : "Protect"} submit={() => setProtection(v, !v.protected)}>
    <p>
      {v.protected ? "Allow" : "Refuse"} deleting, purging and rolling back {v.name}.
    </p>
  </Action>
);

const trashSeconds = 7 * 86400;

export const deletionOf = (value: Values) =>
  value("objects") === "trash"
    ? { purge_after_seconds: trashSeconds }
    : { purge: value("objects") === "purge" };

export const DeleteFields = () => (
  <>
    <p>A purge also deletes snapshots. Clones are not affected.</p>
    <Select
      label="Objects in the bucket"
      name="objects"
      options={{
        "": "Keep: the volume can be restored",
        trash: "Trash: purge after 7 days",
        purge: "Purge: this cannot be undone",
      }}
    />
  </>
);

export function DeleteVolume({ volume: v }: Props) {
  async function submit(value: Values) {
    await call("DELETE /v1/volumes/{name}", { name: v.uuid }, deletionOf(value));
    location.hash = "/volumes";
  }
  return (
    <Action label="Delete" title={`Delete ${v.name}`} kind="danger" confirm={v.name} submit={submit}>
      {v.protected && <Notice>This volume is protected. Unprotect it first.</Notice>}
      {v.mappings.length > 0 && <Notice>Detach or unmap this volume first.</Notice>}
      <DeleteFields />
    </Action>
  );
}

export function Undelete({ volume: v }: Props) {
  async function submit(value: Values) {
    const { name } = await call(
      "POST /v1/volumes/{name}/undelete",
      { name: v.uuid },
      { as: value("name").trim() },
    );
    location.replace(url`#/volumes/${name}`);
  }
  return (
    <Action label="Undelete" kind="primary" submit={submit}>
      <Field label="Name" name="name" required defaultValue={v.trash?.name} />
    </Action>
  );
}

export function Pin({ volume: v }: Props) {
  const pinned = v.cache?.mode === "pinned";
  return (
    <Action
      label={pinned ? "Unpin" : "Pin"}
      submit={() => call("PATCH /v1/volumes/{name}", { name: v.uuid }, { cache: pinned ? "auto" : "pinned" })}
    >
      <p>
        {pinned
          ? `Let ${v.name} share the read cache with other volumes again.`
          : `Keep all of ${v.name} in the read cache of each node that holds it. This reserves ${bytes(v.size_bytes)}.`}
      </p>
    </Action>
  );
}

/** Describes an intact volume, and throws if objects are damaged. */
export async function verify(v: { uuid: string }): Promise<string> {
  const found = await call("POST /v1/volumes/{name}/verify", { name: v.uuid });
  const [damaged, snapshots] = [found.damaged ?? [], Object.keys(found.damaged_snapshots ?? {})];
  const checked = `Checked ${count(found.objects, "object")}.`;
  if (!damaged.length && !snapshots.length) return `${checked} None is damaged.`;
  throw new Error(
    `${checked} Missing or corrupt: ${count(damaged.length, "object")} with ${bytes(sum(damaged, (d) => d.bytes))} ` +
      `of live data, and ${count(snapshots.length, "snapshot")}. Repair the volume, or restore the objects from a copy of the bucket.`,
  );
}

async function repair(v: Volume): Promise<string> {
  const result = await call("POST /v1/volumes/{name}/repair", { name: v.uuid });
  const rewritten = `Rewrote ${bytes(result.rewritten_bytes)}.`;
  const left = [
    result.bucket_damage ?? [],
    result.damaged_snapshots?.map((name) => `snapshot ${name}`) ?? [],
  ].flat();
  if (left.length) throw new Error(`${rewritten} Still damaged: ${left.slice(0, 5).join("; ")}`);
  return `${rewritten} No known damage remains.`;
}

export const Integrity = ({ volume: v }: Props) => (
  <>
    <Action
      label="Verify"
      title={`Verify ${v.name}`}
      submit={async (_, { show }) => show(<Notice tone="ok">{await verify(v)}</Notice>)}
    >
      <p>Read every object that the volume needs. The object store may charge for the download.</p>
    </Action>
    <Action
      label="Repair"
      title={`Repair ${v.name}`}
      submit={async (_, { show }) => show(<Notice tone="ok">{await repair(v)}</Notice>)}
    >
      <p>
        Upload the data of damaged objects again, as far as the read cache has it. Verify first to find all
        damage.
      </p>
    </Action>
    {v.bucket_damage && (
      <Action
        label="Accept loss"
        kind="danger"
        confirm={v.name}
        submit={() => call("POST /v1/volumes/{name}/accept-loss", { name: v.uuid })}
      >
        <p>
          Stop reporting the damage. Reads of lost blocks fail until they are overwritten. Try a repair first.
        </p>
      </Action>
    )}
  </>
);

export const ClearReservations = ({ volume: v }: Props) => (
  <Action
    label="Clear reservations"
    kind="danger"
    confirm={v.name}
    submit={() => call("DELETE /v1/volumes/{name}/reservations", { name: v.uuid })}
  >
    <p>
      Remove the reservation and all registrations. Hosts that it fenced can write again, so stop the cluster
      software on them first.
    </p>
  </Action>
);
