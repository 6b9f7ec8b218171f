// The fields that choose or describe a host.
import { useContext, useState } from "preact/hooks";
import { call } from "./api";
import { awaitsUpgrade } from "./fleet";
import { Choice, Field, Select, type Values } from "./form";
import { usePoll } from "./live";
import { Notice, Site } from "./ui";

const newHost = "+"; // neither a host's name nor an initiator's

/** The value that removes a host's kind or transport. */
const unset = "none";

/** The kinds of api.HostKinds. */
const kinds: Record<string, { name: string; hint: string; onlyTCP?: boolean }> = {
  multipath: { name: "Linux with multipath", hint: "The host mounts its disks itself." },
  "libvirt-multipath": {
    name: "libvirt with multipath",
    hint: "Recommended for hypervisors. The host logs in, and gives its disks to guests.",
  },
  libvirt: { name: "libvirt with QEMU's initiator", hint: "Each guest logs in by itself.", onlyTCP: true },
  qemu: { name: "QEMU without libvirt", hint: "Each guest logs in by itself.", onlyTCP: true },
  linux: { name: "Linux without multipath", hint: "The host mounts its disks itself.", onlyTCP: true },
  esxi: { name: "ESXi", hint: "The host uses its software iSCSI adapter." },
  windows: { name: "Windows", hint: "The host uses Microsoft's iSCSI initiator.", onlyTCP: true },
};

export const kindNames = Object.fromEntries(Object.entries(kinds).map(([kind, { name }]) => [kind, name]));

const iser = { value: "iser", label: "iSER", hint: "The host needs an RDMA device." };
const tcp = { value: "tcp", label: "TCP", hint: "Works on any network." };
const noTransport = { value: unset, label: "Not set", hint: "The host keeps the transport that it uses." };

export const InitiatorField = ({ suggestions }: { suggestions?: string[] }) => (
  <Field
    label="Initiator name"
    name="initiator"
    required
    suggestions={suggestions}
    hint="On Linux, it is in /etc/iscsi/initiatorname.iscsi."
  />
);

/** The value of InitiatorField, into which users paste the file's whole line. */
export const initiatorOf = (value: Values) =>
  value("initiator")
    .trim()
    .replace(/^InitiatorName=/, "");

/** A host's kind and transport, as far as the site's format level can store them. */
export function KindAndTransport(props: {
  kind?: string;
  transport?: string;
  /** Both may stay unset. */
  optional?: boolean;
  /** A host without a name has no kind. */
  nameless?: boolean;
}) {
  const site = useContext(Site);
  const [kind, setKind] = useState(props.kind ?? unset);
  const [transport, setTransport] = useState(props.transport ?? unset);
  const { hint, onlyTCP } = kinds[kind] ?? {};
  return (
    <>
      {!props.nameless && !awaitsUpgrade("hostKinds", site) && (
        <Select
          label="Kind of host"
          name="kind"
          initial={kind}
          options={{ ...(props.optional && { [unset]: "Not set" }), ...kindNames }}
          hint={onlyTCP ? `${hint} This kind cannot use iSER.` : hint}
          onChange={setKind}
        />
      )}
      {!awaitsUpgrade("transports", site) && (
        <Choice
          key={onlyTCP}
          label="Transport"
          name="transport"
          initial={onlyTCP && transport === iser.value ? tcp.value : transport}
          options={[...(onlyTCP ? [] : [iser]), tcp, ...(props.optional ? [noTransport] : [])]}
          onChange={setTransport}
        />
      )}
    </>
  );
}

/** Stores a host's name, with the kind and transport that the form has set. */
export function addHost(value: Values, name: string, initiator: string, rename = false) {
  const chosen = (field: string) => (value(field) === unset ? "" : value(field)) || undefined;
  const request = { initiator, rename, kind: chosen("kind"), transport: chosen("transport") };
  return call("PUT /v1/hosts/{host}", { host: name }, request);
}

/** Chooses a host, or describes a new one. */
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
            <Field
              label="Host name"
              name="host_name"
              required
              placeholder="web1"
              hint="The commands also use it for ssh."
            />
          )}
          <InitiatorField suggestions={[...new Set(site?.refused_logins.map((r) => r.initiator))]} />
          <KindAndTransport kind="multipath" transport={tcp.value} />
        </>
      )}
    </>
  );
}

/**
 * Does a form's work for the host of its HostField, or for "", and returns both. It first stores a new
 * host, and removes that again if the work fails, so that the user can still correct its fields.
 */
export async function forChosenHost<T>(
  value: Values,
  work: (host: string) => Promise<T>,
): Promise<[string, T]> {
  const [name, initiator] = [value("host_name").trim(), initiatorOf(value)];
  const host = value("host") === newHost ? name || initiator : value("host");
  if (value("host") !== newHost || !name) return [host, await work(host)];
  const existed = (await call("GET /v1/hosts", {})).some((h) => h.name === name);
  await addHost(value, name, initiator);
  try {
    return [host, await work(host)];
  } catch (error) {
    if (!existed) await call("DELETE /v1/hosts/{host}", { host }).catch(() => undefined); // the first error matters
    throw error;
  }
}
