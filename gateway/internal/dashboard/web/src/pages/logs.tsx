import type { ComponentChildren } from "preact";
import { useState } from "preact/hooks";
import { bursts, type Burst } from "../bursts";
import { count, eventTitle, timestamp, words } from "../format";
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

const recentRows = 6;
const overviewEvents = 20; // the most that an overview has
const burstPollMs = 15_000;

export const EventTable = ({ events, size }: { events: (Event & Partial<Burst>)[]; size?: number }) => (
  <Table
    rows={events.toReversed()}
    size={size}
    empty="No events to show."
    columns={{
      Time: (e) => <time>{timestamp(e.time)}</time>,
      Severity: (e) => <Badge tone={tones[e.severity]}>{words(e.severity)}</Badge>,
      Event: (e) => (
        <>
          <b>{eventTitle(e.type)}</b>
          {e.volumes && e.volumes.length > 1 ? (
            <>
              {` · ${count(e.volumes.length, "volume")}`}
              <small>
                Latest, for {e.volume}: {e.text}
              </small>
            </>
          ) : (
            <>
              {e.volume && ` · ${e.volume}`}
              <small>{e.text}</small>
            </>
          )}
        </>
      ),
      Node: (e) => (e.nodes && e.nodes.length > 1 ? count(e.nodes.length, "node") : <NodeName id={e.node} />),
    }}
  />
);

const BurstTable = ({ events }: { events: Event[] }) => (
  <EventTable events={bursts(events).slice(-recentRows)} />
);

function WithEarlierEvents({ latest }: { latest: Event[] }) {
  const all = usePoll("GET /v1/cluster/events", {}, burstPollMs).data?.items ?? [];
  const known = new Set(all.map((e) => e.time));
  return <BurstTable events={[...all, ...latest.filter((e) => !known.has(e.time))]} />;
}

/** The whole log is read only if a burst may have pushed other events out of the overview. */
export function RecentEvents({ latest }: { latest: Event[] }) {
  const crowded = latest.length >= overviewEvents && bursts(latest).length <= recentRows;
  return crowded ? <WithEarlierEvents latest={latest} /> : <BurstTable events={latest} />;
}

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
      Object.values(item).flatMap((field) => [field, eventTitle(String(field))]),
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
