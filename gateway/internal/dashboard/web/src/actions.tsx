// Creating volumes and targets, and changing policies and mappings.
import { call, url } from "./api";
import { Action, EncryptionField, Field, Select, SizeField, sizeOf, type Values } from "./form";
import { bytes } from "./format";
import { ExportImage } from "./images";
import { DeleteVolume, Protect, Rename, Undelete } from "./jobs";
import { usePoll } from "./live";
import type { Overview, Policy, Target, Volume } from "./types";

const targetExample = "iqn.2026-11.com.example:storage";

/** With blank, each field may be left at that choice. */
export function PolicyFields({
  policy,
  blank,
  overview: o,
}: {
  policy?: Policy;
  blank?: string;
  overview: Overview;
}) {
  const localBucket = o.nodes.some((n) => n.status?.bucket.local);
  const levels = {
    ...(blank && { "": blank }),
    memory: "memory: lost in a crash",
    local: "local: survives a power cut",
    ...(o.member && { quorum: "quorum: on a majority of the replicas" }),
    object: localBucket
      ? "object: in the bucket, which is lost with its node"
      : "object: survives the loss of all nodes",
  };
  return (
    <>
      <Select label="Acknowledge writes at" name="ack" options={levels} initial={policy?.ack} />
      <Select label="Complete flushes at" name="flush" options={levels} initial={policy?.flush} />
      <Select
        label="While a level is unreachable"
        name="on_unmet"
        initial={policy?.on_unmet}
        options={{
          ...(blank && { "": blank === unchanged ? blank : "Default (block)" }),
          block: "block: writes wait",
          error: "error: writes fail",
          degrade: "degrade: acknowledge at a lower level",
        }}
      />
      <Field
        label="Recovery point in seconds"
        name="recovery_point"
        type="number"
        min={0}
        step="any"
        defaultValue={policy?.recovery_point_seconds}
        placeholder={blank === unchanged ? blank : "Default"}
        hint="How old data may get before it is uploaded. A longer time needs fewer requests. 0 is the default."
      />
    </>
  );
}

export const unchanged = "Unchanged";

/** Leaves out an empty recovery point, unless that removes the one in the old policy. */
export const policyChange = (value: Values, old?: Policy) => ({
  recovery_point_seconds:
    value("recovery_point") || old?.recovery_point_seconds ? Number(value("recovery_point")) : undefined,
  ack: value("ack") || null,
  flush: value("flush") || null,
  on_unmet: value("on_unmet") || null,
});

export function CreateVolume({ overview }: { overview: Overview }) {
  async function submit(value: Values) {
    const name = value("name").trim();
    const encrypt = value("encrypt") === "on";
    await call("POST", "v1/volumes", { name, size_bytes: sizeOf(value), encrypt, ...policyChange(value) });
    location.hash = url`/volumes/${name}`;
  }
  return (
    <Action label="Create volume" kind="primary" submit={submit}>
      <Field label="Name" name="name" required />
      <SizeField label="Size" required />
      <PolicyFields overview={overview} blank={`Default (${overview.member ? "quorum" : "local"})`} />
      <EncryptionField />
    </Action>
  );
}

function TargetField() {
  const targets = usePoll<Target[]>("v1/targets");
  return (
    <Field
      label="Target"
      name="target"
      required
      placeholder={targetExample}
      hint="A new name creates the target."
      suggestions={targets.data?.map((t) => t.name)}
    />
  );
}

/** Maps a volume, or VOLUME@SNAPSHOT. */
export function MapDisk({ name }: { name: string }) {
  async function map(value: Values) {
    const target = await call<Target>("POST", "v1/targets?idempotent=true", { name: value("target").trim() });
    await call("POST", url`v1/targets/${target.name}/luns`, {
      volume: name,
      lun: value("lun") ? Number(value("lun")) : null,
      read_only: value("access") === "read",
    });
  }
  return (
    <Action label="Map" title={`Map ${name}`} submit={map}>
      <TargetField />
      <Field label="LUN" name="lun" type="number" min={0} placeholder="Lowest free number" />
      <Select
        label="Access"
        name="access"
        initial={name.includes("@") ? "read" : ""}
        options={{ ...(!name.includes("@") && { "": "Read and write" }), read: "Read-only" }}
      />
    </Action>
  );
}

export function VolumeActions({ volume: v, overview }: { volume: Volume; overview: Overview }) {
  const path = url`v1/volumes/${v.name}`;
  if (v.trash)
    return (
      <>
        <Undelete volume={v} />
        <DeleteVolume volume={v} />
      </>
    );
  return (
    <>
      <MapDisk name={v.name} />
      <Action
        label="Resize"
        title={`Resize ${v.name}`}
        submit={(value) => call("PATCH", path, { size_bytes: sizeOf(value) })}
      >
        <SizeField label="New size" required hint={`Now ${bytes(v.size_bytes)}. A volume can only grow.`} />
      </Action>
      <Action
        label="Change policy"
        title={`Policy of ${v.name}`}
        submit={(value) =>
          call("PATCH", path, { ...policyChange(value, v.policy), dirty_budget_bytes: sizeOf(value) })
        }
      >
        <PolicyFields policy={v.policy} overview={overview} />
        <SizeField label="Dirty budget" hint={`Leave empty to keep ${bytes(v.dirty_budget_bytes)}.`} />
      </Action>
      <Rename volume={v} />
      <ExportImage name={v.name} size={v.size_bytes} />
      <Protect volume={v} />
      <DeleteVolume volume={v} />
    </>
  );
}

export const Unmap = ({ target, lun, volume }: { target: string; lun: number; volume: string }) => (
  <Action
    label="Unmap"
    title={`Unmap ${volume}`}
    kind="danger"
    confirm={volume}
    submit={() => call("DELETE", url`v1/targets/${target}/luns/${lun}?volume=${volume}`)}
  >
    <p>
      Initiators lose LUN {lun} of {target} at once. The data is kept.
    </p>
  </Action>
);

export const CreateTarget = () => (
  <Action
    label="Create target"
    kind="primary"
    submit={(value) => call("POST", "v1/targets", { name: value("name").trim() })}
  >
    <Field label="Name" name="name" required placeholder={targetExample} />
  </Action>
);

export const DeleteTarget = ({ target }: { target: string }) => (
  <Action
    label="Delete"
    title="Delete target"
    kind="danger"
    confirm={target}
    submit={() => call("DELETE", url`v1/targets/${target}`)}
  >
    <p>This also deletes the target's ACL entries.</p>
  </Action>
);
