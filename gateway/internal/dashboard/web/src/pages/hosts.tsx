import { useState } from "preact/hooks";
import { RefusedLogins } from "../access";
import { call, url } from "../api";
import { ConnectHost } from "../attach";
import { awaitsUpgrade, iops, sorted, throughput, type SortKeys } from "../fleet";
import { Action, Field, mayChange, type Values } from "../form";
import { bytes, compact, number } from "../format";
import { addHost, InitiatorField, initiatorOf, KindAndTransport, kindNames } from "../hostfields";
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

const AddHost = ({ overview: o }: { overview: Overview }) => (
  <Action
    label="Add host"
    kind="primary"
    submit={(value) => addHost(value, value("name").trim(), initiatorOf(value))}
  >
    <Field label="Name" name="name" required placeholder="web1" />
    <InitiatorField suggestions={[...new Set(o.refused_logins.map((r) => r.initiator))]} />
    <KindAndTransport optional />
    <p>The host has no access until you attach a volume to it.</p>
  </Action>
);

function ChangeHost({ host: h }: { host: Host }) {
  const host = h.name ?? h.initiator;
  function submit(value: Values) {
    const kind = value("kind") === (h.kind ?? "none") ? "" : value("kind"); // any kind clears connected_as
    return call("PATCH /v1/hosts/{host}", { host }, { transport: value("transport"), kind });
  }
  return (
    <Action label="Change" title={`Change ${host}`} submit={submit}>
      <KindAndTransport optional kind={h.kind} transport={h.transport} nameless={!h.name} />
      <p>
        The host's sessions stay as they are. To apply the change there, choose Connect afterwards. Each kind
        of hypervisor defines its guests' disks differently, so existing guests then need new definitions.
      </p>
    </Action>
  );
}

const HostActions = ({ host: h, overview }: { host: Host; overview: Overview }) => (
  <div class="actions">
    {h.volumes.length > 0 && <ConnectHost host={h} />}
    {!awaitsUpgrade("transports", overview) && <ChangeHost host={h} />}
    <Action
      label={h.name ? "Rename" : "Set name"}
      submit={(value) => addHost(value, value("name").trim(), h.initiator, true)}
    >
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
  if (!transport) return <span class="muted">Not set</span>;
  return (
    <>
      {transportNames[transport]}
      {!host.transport && <small>Not set</small>}
    </>
  );
}

function Name({ host: h }: { host: Host }) {
  const kind = h.kind ?? h.connected_as;
  return (
    <>
      {h.name ? <b>{h.name}</b> : <span class="muted">No name</span>}
      {kind && <div>{kindNames[kind] ?? kind}</div>}
      <small>{h.initiator}</small>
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
                  Name: (h) => <Name host={h} />,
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
