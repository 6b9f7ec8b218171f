// Every change that the dashboard can make.
import { call, url } from "./api";
import { Action, EncryptionField, Field, Select, SizeField, sizeOf, type Values } from "./form";
import { bytes, count, shortID } from "./format";
import { nodeUp } from "./health";
import { ExportImage } from "./images";
import { usePoll } from "./live";
import type { ClusterNode, Overview, Policy, Target, VolumeBase } from "./types";
import { Notice } from "./ui";

const targetExample = "iqn.2026-11.com.example:storage";

function PolicyFields({ policy, member }: { policy?: Policy; member: boolean }) {
  const levels = {
    ...(!policy && { "": `Default (${member ? "quorum" : "local"})` }),
    memory: "memory: lost in a crash",
    local: "local: survives a power cut",
    ...(member && { quorum: "quorum: survives the loss of a node" }),
    object: "object: survives the loss of all nodes",
  };
  return (
    <>
      <Select label="Acknowledge writes at" name="ack" options={levels} initial={policy?.ack} />
      <Select label="Complete flushes at" name="flush" options={levels} initial={policy?.flush} />
      <Select
        label="While a level is unreachable"
        name="on_unmet"
        initial={policy?.on_unmet ?? "block"}
        options={{
          block: "block: writes wait",
          error: "error: writes fail",
          degrade: "degrade: acknowledge at a lower level",
        }}
      />
    </>
  );
}

const policyOf = (value: Values): Policy => ({
  ack: value("ack"),
  flush: value("flush"),
  on_unmet: value("on_unmet"),
});

export function CreateVolume({ member }: { member: boolean }) {
  async function submit(value: Values) {
    const name = value("name").trim();
    const encrypt = value("encrypt") === "on";
    await call("POST", "v1/volumes", { name, size_bytes: sizeOf(value), encrypt, ...policyOf(value) });
    location.hash = url`/volumes/${name}`;
  }
  return (
    <Action label="Create volume" kind="primary" submit={submit}>
      <Field label="Name" name="name" required />
      <SizeField label="Size" required />
      <PolicyFields member={member} />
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

export function VolumeActions({ volume: v, member }: { volume: VolumeBase; member: boolean }) {
  const path = url`v1/volumes/${v.name}`;
  async function remove(value: Values) {
    await call("DELETE", path, { purge: value("objects") === "purge" });
    location.hash = "/volumes";
  }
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
        submit={(value) => call("PATCH", path, { ...policyOf(value), dirty_budget_bytes: sizeOf(value) })}
      >
        <PolicyFields policy={v.policy} member={member} />
        <SizeField label="Dirty budget" hint={`Leave empty to keep ${bytes(v.dirty_budget_bytes)}.`} />
      </Action>
      <ExportImage name={v.name} size={v.size_bytes} />
      <Action label="Delete" title={`Delete ${v.name}`} kind="danger" confirm={v.name} submit={remove}>
        {v.mappings.length > 0 && <p>This volume is mapped. Unmap it first.</p>}
        <p>A purge also deletes its snapshots. Its clones are not affected.</p>
        <Select
          label="Objects in the bucket"
          name="objects"
          options={{ "": "Keep: the volume can be restored", purge: "Purge: this cannot be undone" }}
        />
      </Action>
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

const base64 = (text: string) => (text ? btoa(String.fromCharCode(...new TextEncoder().encode(text))) : null);

export function GrantAccess({ target }: { target: string }) {
  async function submit(value: Values) {
    const initiator = value("initiator").trim();
    const targets = await call<Target[]>("GET", "v1/targets");
    const old = targets
      .find((t) => t.name === target)
      ?.acls.find((a) => a.initiator.toLowerCase() === initiator.normalize("NFKC").toLowerCase());
    if ((old?.chap_user && !value("secret")) || (old?.mutual_user && !value("mutual_secret")))
      throw new Error(
        `this would remove ${old.mutual_user ? "mutual " : ""}CHAP from ${initiator}: enter its secrets, or revoke its access first`,
      );
    await call("POST", url`v1/targets/${target}/acls`, {
      initiator,
      chap_user: value("user"),
      chap_secret: base64(value("secret")),
      mutual_user: value("mutual_user"),
      mutual_secret: base64(value("mutual_secret")),
    });
  }
  return (
    <Action label="Grant access" submit={submit}>
      <p>The initiator may use every LUN of {target}. CHAP is optional.</p>
      <Field
        label="Initiator name"
        name="initiator"
        required
        hint="An existing entry with this name is replaced."
      />
      <div class="pair">
        <Field label="CHAP user" name="user" />
        <Field label="CHAP secret" name="secret" type="password" autocomplete="new-password" />
      </div>
      <div class="pair">
        <Field label="Mutual user" name="mutual_user" />
        <Field label="Mutual secret" name="mutual_secret" type="password" autocomplete="new-password" />
      </div>
    </Action>
  );
}

export const RevokeAccess = ({ target, initiator }: { target: string; initiator: string }) => (
  <Action
    label="Revoke"
    title="Revoke access"
    kind="danger"
    submit={() => call("DELETE", url`v1/targets/${target}/acls/${initiator}`)}
  >
    <p>
      Remove {initiator} from the ACL of {target}?
    </p>
  </Action>
);

export function DrainNode({ node, overview: o }: { node: ClusterNode; overview: Overview }) {
  const others = o.nodes.filter((n) => n.id !== node.id && n.state === "up" && nodeUp(o, n)).length;
  const reduced = o.volumes.filter((v) => v.replicas > others).length;
  const [label, state, effect] =
    node.state === "draining"
      ? ["Undrain", "up", "The node may serve volumes again."]
      : [
          "Drain",
          "draining",
          "The node hands its volumes to other nodes. I/O pauses briefly as each one moves.",
        ];
  return (
    <Action
      label={label}
      title={`${label} node ${shortID(node.id)}`}
      submit={() => call("PATCH", url`v1/cluster/nodes/${node.id}`, { state })}
    >
      <p>{effect}</p>
      {state === "draining" && reduced > 0 && (
        <Notice>
          With {count(others, "other node")} in service, {count(reduced, "volume")} will have fewer copies
          until you undrain this node or add another.
        </Notice>
      )}
    </Action>
  );
}
