// Creating and changing volumes, targets and mappings.
import { call, url } from "./api";
import { Attach, attachNew } from "./attach";
import { EncryptionField, encryptionOf } from "./encryption";
import { awaitsUpgrade, parseLabels } from "./fleet";
import { Action, Field, Lines, Select, SizeField, sizeOf, type Progress, type Values } from "./form";
import { forChosenHost, HostField } from "./hostfields";
import { DiscardImport } from "./images";
import { DeleteVolume, Undelete } from "./jobs";
import { usePoll } from "./live";
import { DurabilityField, policyChange, PolicyFields } from "./policy";
import { Resize } from "./resize";
import { Revert } from "./revert";
import { TakeSnapshot } from "./snapshots";
import type { Overview, Volume } from "./types";
import { Details } from "./ui";

const targetExample = "iqn.2026-11.com.example:storage";

export function CreateVolume({ overview }: { overview: Overview }) {
  async function submit(value: Values, { show }: Progress) {
    const request = {
      name: value("name").trim(),
      size_bytes: sizeOf(value) ?? 0,
      labels: value("labels").trim() ? parseLabels(value("labels")) : undefined,
      history_seconds: Number(value("history")) * 3600,
      ...encryptionOf(value),
      ...policyChange(value, overview),
    };
    const [host, made] = await forChosenHost(value, () => call("POST /v1/volumes", {}, request));
    if (host) show(await attachNew(made, host, "create"));
    else location.hash = url`/volumes/${made.name}`;
  }
  return (
    <Action label="Create volume" kind="primary" submit={submit}>
      <Field label="Name" name="name" required />
      <SizeField label="Size" required />
      <HostField optional />
      <DurabilityField initial="standard" overview={overview} />
      <EncryptionField overview={overview} />
      <Details title="More options">
        <Lines
          label="Labels"
          name="labels"
          hint="One KEY=VALUE per line. Snapshot schedules can select by label."
        />
        <Field
          label="Hours of history"
          name="history"
          type="number"
          step="any"
          min={0}
          max={720}
          placeholder="Off"
          hint="The volume can return to any time in its history."
        />
        <PolicyFields overview={overview} blank="Default" />
      </Details>
    </Action>
  );
}

function TargetField() {
  const targets = usePoll("GET /v1/targets");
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
    const target = await call("POST /v1/targets", { idempotent: true }, { name: value("target").trim() });
    await call(
      "POST /v1/targets/{target}/luns",
      { target: target.name },
      {
        volume: name,
        lun: value("lun") ? Number(value("lun")) : null,
        read_only: value("access") === "read",
      },
    );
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
  if (v.unfinished_import) return <DiscardImport volume={v} />;
  if (v.trash)
    return (
      <>
        <Undelete volume={v} />
        <DeleteVolume volume={v} />
      </>
    );
  return (
    <>
      <TakeSnapshot volume={v} />
      {!awaitsUpgrade("revert", overview) && <Revert volume={v} />}
      <Resize volume={v} />
      <Attach volume={v} />
    </>
  );
}

export const Unmap = ({ target, lun, volume }: { target: string; lun: number; volume: string }) => (
  <Action
    label="Unmap"
    title={`Unmap ${volume}`}
    kind="danger"
    confirm={volume}
    submit={() => call("DELETE /v1/targets/{target}/luns/{lun}", { target, lun, volume })}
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
    submit={(value) => call("POST /v1/targets", {}, { name: value("name").trim() })}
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
    submit={() => call("DELETE /v1/targets/{target}", { target })}
  >
    <p>This also deletes the target's ACL entries.</p>
  </Action>
);
