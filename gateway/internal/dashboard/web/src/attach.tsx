// Attaching volumes to hosts, and what to run on a host afterwards.
import { useContext, useEffect, useState } from "preact/hooks";
import { call, messageOf } from "./api";
import { awaitsUpgrade, hostOfMapping } from "./fleet";
import { Action, Dialog, Field, mayChange, Select, type Progress, type Values } from "./form";
import { usePoll, type Live } from "./live";
import { clientKinds } from "./pages/connect";
import { quote, removalCommands } from "./shell";
import type { HostScript, Mapping, Volume } from "./types";
import { Commands, Loaded, Notice, Site, VolumeLink } from "./ui";

const newHost = "+"; // neither a host's name nor an initiator's

export const InitiatorField = ({ suggestions }: { suggestions?: string[] }) => (
  <Field
    label="Initiator name"
    name="initiator"
    required
    suggestions={suggestions}
    hint="On Linux, it is in /etc/iscsi/initiatorname.iscsi."
  />
);

/** Chooses a host, or names a new one. */
export function HostField({ optional }: { optional?: boolean }) {
  const hosts = usePoll("GET /v1/hosts", {}, Infinity);
  const site = useContext(Site);
  const [chosen, choose] = useState("");
  const known = (hosts.data ?? []).map((h) => h.name ?? h.initiator);
  return (
    <>
      <Select
        label="Host"
        name="host"
        required={!optional}
        onChange={choose}
        options={[
          ["", optional ? "None: attach it later" : "Choose a host"],
          ...known.map((name): [string, string] => [name, name]),
          [newHost, "New host…"],
        ]}
      />
      {hosts.error && <Notice>Cannot list the hosts: {hosts.error}</Notice>}
      {chosen === newHost && (
        <>
          {!awaitsUpgrade("hostNames", site) && (
            <Field label="Host name" name="host_name" required placeholder="web1" />
          )}
          <InitiatorField />
        </>
      )}
    </>
  );
}

/** Returns the host of a form's HostField, or "". It first stores the name of a new host. */
export async function chosenHost(value: Values): Promise<string> {
  if (value("host") !== newHost) return value("host");
  const [name, initiator] = [value("host_name").trim(), value("initiator").trim()];
  if (name) await call("PUT /v1/hosts/{host}", { host: name }, { initiator });
  return name || initiator;
}

// A request for linux-iser stores the host's transport, which a look at the commands must not do.
const { multipath, ...allOthers } = clientKinds;
const otherKinds = Object.fromEntries(Object.entries(allOthers).filter(([kind]) => kind !== "linux-iser"));

/** The commands that connect a host to all its disks. */
function HostCommands({ host }: { host: string }) {
  const [kind, setKind] = useState("multipath");
  const [script, setScript] = useState<Live<HostScript>>({});
  useEffect(() => {
    let current = true;
    setScript({});
    call("POST /v1/hosts/{host}/connect", { host }, { kind }).then(
      (data) => current && setScript({ data }),
      (error) => current && setScript({ error: messageOf(error) }),
    );
    return () => void (current = false);
  }, [host, kind]);
  return (
    <>
      <Select
        label="Kind of host"
        name="kind"
        initial={kind}
        options={{ multipath, ...otherKinds }}
        onChange={setKind}
      />
      <p>Run this on {host} as an administrator. It contains the host's CHAP secret.</p>
      {script.data?.warning && <Notice>Note: {script.data.warning}.</Notice>}
      <Loaded from={script}>{({ text }) => <Commands text={text} />}</Loaded>
      {kind === "multipath" && !host.includes(":") && (
        <p>
          Or, from a node: <kbd>{`isergate host connect ${quote(host)} | ssh ${quote(host)} sh`}</kbd>
        </p>
      )}
    </>
  );
}

export const attach = (volume: string, host: string, readOnly = false) =>
  call("PUT /v1/volumes/{name}/attachments/{host}", { name: volume, host }, { read_only: readOnly });

export const Attached = ({ volume, host }: { volume: string; host: string }) => (
  <>
    <Notice tone="ok">
      <VolumeLink name={volume} /> is attached to {host}.
    </Notice>
    <HostCommands host={host} />
  </>
);

export function Attach({ volume: v }: { volume: Volume }) {
  async function submit(value: Values, { show }: Progress) {
    const host = await chosenHost(value);
    await attach(v.uuid, host, value("access") === "read");
    show(<Attached volume={v.name} host={host} />);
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

export function ConnectHost({ host }: { host: string }) {
  const [open, setOpen] = useState(false);
  if (!mayChange()) return null;
  return (
    <>
      <button onClick={() => setOpen(true)}>Connect</button>
      {open && (
        <Dialog label={`Connect ${host}`} onClose={() => setOpen(false)}>
          <HostCommands host={host} />
        </Dialog>
      )}
    </>
  );
}

export const Detach = ({ volume: v, mapping: m }: { volume: Volume; mapping: Mapping }) => (
  <Action
    label="Detach"
    title={`Detach ${v.name} from ${hostOfMapping(m)}`}
    kind="danger"
    confirm={v.name}
    submit={() => call("DELETE /v1/volumes/{name}/attachments/{host}", { name: v.uuid, host: m.host ?? "" })}
  >
    <p>
      The host loses the disk at once, and the data is kept. First unmount it there, and remove it from
      /etc/fstab. On Linux with multipath, also remove its devices:
    </p>
    <Commands text={removalCommands(v.naa)} />
  </Action>
);
