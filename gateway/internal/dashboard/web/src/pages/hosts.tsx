import { useState } from "preact/hooks";
import { RefusedLogins } from "../access";
import { call, url } from "../api";
import { ConnectHost, InitiatorField } from "../attach";
import { awaitsUpgrade, iops, sorted, throughput, type SortKeys } from "../fleet";
import { Action, Field, mayChange, Select, type Values } from "../form";
import { bytes, compact, number } from "../format";
import { usePoll } from "../live";
import { Latency } from "../load";
import { connection, transportNames, transportOf } from "../paths";
import type { Host, Overview } from "../types";
import { Card, contains, Heading, Loaded, Search, Status, Table } from "../ui";

const listedVolumes = 3;

const hostKeys: SortKeys<Host> = {
  Name: (h) => h.name ?? h.initiator,
  IOPS: (h) => iops(h.load),
  Throughput: (h) => throughput(h.load),
  Latency: (h) => Math.max(h.load?.latency_seconds ?? 0, h.load?.wait_seconds ?? 0),
};
const figures = ["IOPS", "Throughput", "Latency"];
const firstOrder = (column: string) => (figures.includes(column) ? `-${column}` : column);

const nameHost = (value: Values, initiator: string, rename: boolean) =>
  call(
    "PUT /v1/hosts/{host}",
    { host: value("name").trim() },
    { initiator, rename, transport: value("transport") || undefined },
  );

const AddHost = ({ overview: o }: { overview: Overview }) => (
  <Action
    label="Add host"
    kind="primary"
    submit={(value) => nameHost(value, value("initiator").trim(), false)}
  >
    <Field label="Name" name="name" required placeholder="web1" />
    <InitiatorField suggestions={[...new Set(o.refused_logins.map((r) => r.initiator))]} />
    {!awaitsUpgrade("transports", o) && (
      <Select label="Transport" name="transport" options={{ "": "Not stated", ...transportNames }} />
    )}
    <p>The host has no access until you attach a volume to it.</p>
  </Action>
);

const SetTransport = ({ host: h }: { host: Host }) => (
  <Action
    label="Set transport"
    title={`Set the transport of ${h.name ?? h.initiator}`}
    submit={(value) =>
      call("PATCH /v1/hosts/{host}", { host: h.name ?? h.initiator }, { transport: value("transport") })
    }
  >
    <Select
      label="Transport"
      name="transport"
      initial={h.transport ?? "none"}
      options={{ none: "Not stated", ...transportNames }}
    />
    <p>To move the host's paths, then choose Connect and run the script there.</p>
  </Action>
);

const HostActions = ({ host: h, overview }: { host: Host; overview: Overview }) => (
  <div class="actions">
    {h.volumes.length > 0 && <ConnectHost host={h.name ?? h.initiator} />}
    {!awaitsUpgrade("transports", overview) && <SetTransport host={h} />}
    <Action label={h.name ? "Rename" : "Set name"} submit={(value) => nameHost(value, h.initiator, true)}>
      <Field
        label="Name"
        name="name"
        required
        defaultValue={h.name}
        hint={`For ${h.initiator}. Its sessions continue.`}
      />
    </Action>
    {h.name && !h.volumes.length && (
      <Action
        label="Remove"
        title={`Remove ${h.name}`}
        kind="danger"
        submit={() => call("DELETE /v1/hosts/{host}", { host: h.name ?? "" })}
      >
        <p>Forget this name of {h.initiator}.</p>
      </Action>
    )}
  </div>
);

function Connection({ host }: { host: Host }) {
  const { tone, title, detail } = connection(host);
  return (
    <>
      <Status tone={tone} title={title} />
      {detail && <small>{detail}</small>}
    </>
  );
}

function Transport({ host }: { host: Host }) {
  const transport = transportOf(host);
  if (!transport) return <span class="muted">Not stated</span>;
  return (
    <>
      {transportNames[transport]}
      {!host.transport && <small>Not stated</small>}
    </>
  );
}

function Disks({ host: h }: { host: Host }) {
  const disks = h.volumes;
  return (
    <div class="inline">
      {!disks.length && <span class="muted">None</span>}
      {disks.slice(0, listedVolumes).map((disk) => (
        <a key={disk} href={url`#/volumes/${disk.replace(/@.*/, "")}`}>
          {disk}
        </a>
      ))}
      {disks.length > listedVolumes && (
        <a href={url`#/volumes?host=${h.name ?? h.initiator}`}>
          and {number(disks.length - listedVolumes)} more
        </a>
      )}
    </div>
  );
}

export function HostsPage({ overview }: { overview: Overview }) {
  const hosts = usePoll("GET /v1/hosts");
  const [query, setQuery] = useState("");
  const [order, setOrder] = useState("Name");
  return (
    <>
      <Heading title="Hosts">
        <Search label="Filter hosts" onInput={setQuery} />
        <select
          class="phone"
          aria-label="Order"
          value={firstOrder(order.replace(/^-/, ""))}
          onChange={(e) => setOrder(e.currentTarget.value)}
        >
          {Object.keys(hostKeys).map((column) => (
            <option key={column} value={firstOrder(column)}>
              Sort by {column}
            </option>
          ))}
        </select>
        <AddHost overview={overview} />
      </Heading>
      <RefusedLogins list={overview.refused_logins} />
      <Card>
        <div class="hosts">
          <Loaded from={hosts}>
            {(all) => (
              <Table
                rows={sorted(
                  all.filter((h) => contains([h.name, h.initiator, ...h.volumes], query)),
                  hostKeys,
                  order,
                )}
                figures={figures}
                sorting={{ order, columns: Object.keys(hostKeys), firstOrder, set: setOrder }}
                id={(h) => h.initiator}
                view={query + order}
                empty={
                  query ? "No host matches the filter." : "No hosts yet. Add one, then attach a volume to it."
                }
                columns={{
                  Name: (h) => (
                    <>
                      {h.name ? <b>{h.name}</b> : <span class="muted">No name</span>}
                      <small>{h.initiator}</small>
                    </>
                  ),
                  Status: (h) => <Connection host={h} />,
                  Transport: (h) => <Transport host={h} />,
                  IOPS: (h) => compact(iops(h.load)),
                  Throughput: (h) => `${bytes(throughput(h.load))}/s`,
                  Latency: (h) => <Latency load={h.load} />,
                  Volumes: (h) => <Disks host={h} />,
                  Actions: mayChange() && ((h) => <HostActions host={h} overview={overview} />),
                }}
              />
            )}
          </Loaded>
        </div>
      </Card>
    </>
  );
}
