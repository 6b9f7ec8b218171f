import type { ComponentChildren } from "preact";
import { useState } from "preact/hooks";
import { timestamp, words } from "../format";
import { usePoll, type Live } from "../live";
import type { Event, Gathered } from "../types";
import {
  Badge,
  Card,
  contains,
  Heading,
  Incomplete,
  Loaded,
  NodeName,
  Search,
  Table,
  type Tone,
} from "../ui";

const tones: Record<string, Tone> = { error: "critical", warning: "warning" };

export const EventTable = ({ events, size }: { events: Event[]; size?: number }) => (
  <Table
    rows={events.toReversed()}
    size={size}
    empty="No events to show."
    columns={{
      Time: (e) => <time>{timestamp(e.time)}</time>,
      Severity: (e) => <Badge tone={tones[e.severity]}>{words(e.severity)}</Badge>,
      Event: (e) => (
        <>
          <b>{words(e.type)}</b>
          {e.volume && ` · ${e.volume}`}
          <small>{e.text}</small>
        </>
      ),
      Node: (e) => <NodeName id={e.node} />,
    }}
  />
);

function LogPage<T extends object>({
  title,
  log,
  children,
}: {
  title: string;
  log: Live<Gathered<T>>;
  children: (items: T[]) => ComponentChildren;
}) {
  const [query, setQuery] = useState("");
  const matches = (item: T) =>
    contains(
      Object.values(item).flatMap((field) => [field, words(String(field))]),
      query,
    );
  return (
    <>
      <Heading title={title}>
        <Search label="Filter" onInput={setQuery} />
      </Heading>
      <Loaded from={log}>
        {(list) => (
          <>
            <Incomplete list={list} />
            <Card>{children(list.items.filter(matches))}</Card>
          </>
        )}
      </Loaded>
    </>
  );
}

export const EventsPage = () => (
  <LogPage title="Events" log={usePoll("GET /v1/cluster/events")}>
    {(events) => <EventTable events={events} />}
  </LogPage>
);

export const AuditPage = () => (
  <LogPage title="Audit log" log={usePoll("GET /v1/cluster/audit")}>
    {(entries) => (
      <Table
        rows={entries.toReversed()}
        empty="No entries to show."
        columns={{
          Time: (e) => <time>{timestamp(e.time)}</time>,
          Caller: (e) => (
            <>
              {e.principal}
              <small>{e.remote}</small>
            </>
          ),
          Request: (e) => (
            <>
              <b>{e.action}</b> <code>{e.path.replaceAll("%3A", ":")}</code>
              <small>{e.request !== "{}" && e.request}</small>
            </>
          ),
          Outcome: (e) =>
            e.outcome === "ok" ? (
              <Badge tone="ok">OK</Badge>
            ) : (
              <Badge tone="critical">{words(e.outcome)}</Badge>
            ),
        }}
      />
    )}
  </LogPage>
);
