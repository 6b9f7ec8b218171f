// Attaching volumes to hosts, and detaching them.
import type { ComponentChildren as Children } from "preact";
import { useState } from "preact/hooks";
import { call, messageOf } from "./api";
import { hostOfMapping } from "./fleet";
import { Action, Dialog, mayChange, Select, type Progress, type Values } from "./form";
import { bytes } from "./format";
import { forChosenHost, HostField } from "./hostfields";
import { ConnectScript, ScriptOfAnyKind, Steps, type Change } from "./steps";
import type { Host, Mapping, Volume } from "./types";
import { Notice, VolumeLink } from "./ui";

const attach = (volume: string, host: string, readOnly = false) =>
  call("PUT /v1/volumes/{name}/attachments/{host}", { name: volume, host }, { read_only: readOnly });

/** The only host of a disk that was never written gets the steps of a new disk, which format it. */
function firstUse(v: Volume, host: string, readOnly?: boolean): Change {
  const isBlank = !v.origin && !v.watermarks.acked.lsn && !v.object_bytes;
  const isShared = v.mappings.some((m) => hostOfMapping(m) !== host);
  return isBlank && !isShared && !readOnly ? "create" : "attach";
}

/** A host without a name has no steps, but it has a script. */
const StepsToUse = ({ volume: v, host, change }: { volume: Volume; host: string; change: Change }) => (
  <Steps title="To use the disk" volume={v.uuid} change={change} host={host}>
    <ScriptOfAnyKind host={host} />
  </Steps>
);

const Attached = (props: { volume: Volume; host: string; change: Change }) => (
  <>
    <Notice tone="ok">
      <VolumeLink name={props.volume.name} /> is attached to {props.host}. It has{" "}
      {bytes(props.volume.size_bytes)}.
    </Notice>
    <StepsToUse {...props} />
  </>
);

/** Attaches a new volume, and returns what to show. It never fails, because its form must not be submitted again. */
export const attachNew = (v: Volume, host: string, change: "create" | "clone"): Promise<Children> =>
  attach(v.uuid, host).then(
    () => <Attached volume={v} host={host} change={change} />,
    (error) => (
      <Notice tone="critical">
        <VolumeLink name={v.name} /> was created, but not attached: {messageOf(error)}
      </Notice>
    ),
  );

export function Attach({ volume: v }: { volume: Volume }) {
  async function submit(value: Values, { show }: Progress) {
    const readOnly = value("access") === "read";
    const [host] = await forChosenHost(value, (chosen) => attach(v.uuid, chosen, readOnly));
    show(<Attached volume={v} host={host} change={firstUse(v, host, readOnly)} />);
  }
  const writers = v.mappings.filter((m) => !m.read_only).map(hostOfMapping);
  return (
    <Action
      label="Attach"
      title={`Attach ${v.name}`}
      kind={v.mappings.length ? undefined : "primary"}
      submit={submit}
    >
      {writers.length > 0 && (
        <Notice>
          {writers.join(", ")} can already write to this volume. Two hosts that mount it will corrupt it,
          unless they use a cluster file system.
        </Notice>
      )}
      <HostField />
      <Select label="Access" name="access" options={{ "": "Read and write", read: "Read-only" }} />
    </Action>
  );
}

function Connect({ host, children }: { host: string; children: Children }) {
  const [open, setOpen] = useState(false);
  if (!mayChange()) return null;
  return (
    <>
      <button onClick={() => setOpen(true)}>Connect</button>
      {open && (
        <Dialog label={`Connect ${host}`} onClose={() => setOpen(false)}>
          {children}
        </Dialog>
      )}
    </>
  );
}

function StepsAgain({ volume: v, mapping: m }: { volume: Volume; mapping: Mapping }) {
  const [change] = useState(firstUse(v, hostOfMapping(m), m.read_only)); // the steps stay while the user follows them
  return <StepsToUse volume={v} host={hostOfMapping(m)} change={change} />;
}

export const ConnectDisk = (props: { volume: Volume; mapping: Mapping }) => (
  <Connect host={hostOfMapping(props.mapping)}>
    <StepsAgain {...props} />
  </Connect>
);

export function ConnectHost({ host: h }: { host: Host }) {
  const host = h.name ?? h.initiator;
  return (
    <Connect host={host}>
      {h.kind ? <ConnectScript host={host} /> : <ScriptOfAnyKind host={host} initial={h.connected_as} />}
    </Connect>
  );
}

export function Detach({ volume: v, mapping: m }: { volume: Volume; mapping: Mapping }) {
  const host = hostOfMapping(m);
  async function submit(_: Values, { show }: Progress) {
    await call("DELETE /v1/volumes/{name}/attachments/{host}", { name: v.uuid, host: m.host ?? "" });
    show(
      <>
        <Notice tone="ok">
          {v.name} is detached from {host}.
        </Notice>
        <Steps title="To clean up" volume={v.uuid} change="detach" host={m.host} />
      </>,
    );
  }
  return (
    <Action
      label="Detach"
      title={`Detach ${v.name} from ${host}`}
      kind="danger"
      confirm={v.name}
      lasting
      submit={submit}
    >
      <p>The host loses the disk at once, even while it is writing. The data is kept.</p>
      <Steps title="First release the disk" volume={v.uuid} change="release" host={m.host}>
        <p>First stop using the disk on the host.</p>
      </Steps>
    </Action>
  );
}
