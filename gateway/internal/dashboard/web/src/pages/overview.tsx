import { useContext } from "preact/hooks";
import { CreateVolume } from "../actions";
import { bytes, count, duration, number, shortID, words } from "../format";
import { filling, lagging, nodeUp, problems, verdict, type Tone } from "../health";
import type { Operation, Overview } from "../types";
import { Card, Heading, Icon, Meter, Notice, Problems, Stale, Table } from "../ui";
import { EventTable } from "./logs";
import { bySeverity, VolumeTable } from "./volumes";

function Tile(props: { label: string; value: string; note: string; tone: Tone | false }) {
  const { value, note, tone } = useContext(Stale)
    ? { value: "Unknown", note: `Last seen: ${props.value}`, tone: "neutral" }
    : props;
  return (
    <section class={`card tile ${tone || ""}`}>
      <h2>{props.label}</h2>
      <strong>{value}</strong>
      <small>{note}</small>
    </section>
  );
}

function Tiles({ overview: o }: { overview: Overview }) {
  const known = o.volumes.filter((v) => !v.stale);
  const missing = o.volumes.length - known.length;
  const met = known.filter((v) => v.contract_met).length;
  const down = o.nodes.filter((n) => !nodeUp(o, n));
  const lag = Math.max(0, ...known.map((v) => v.rpo_seconds));
  const fullIn = Math.min(...known.map((v) => v.full_in_seconds ?? Infinity));
  const first = known.find((v) => v.full_in_seconds === fullIn);
  const outage = known.some((v) => v.bucket_down_since);
  const unknown = missing > 0 && { value: "Unknown", note: `${count(missing, "volume")} not reporting` };
  return (
    <div class="tiles">
      <Tile
        label="Contracts met"
        value={`${number(met)} of ${number(o.volumes.length)}`}
        note="Volumes that meet their policy"
        tone={met < o.volumes.length && "critical"}
      />
      <Tile
        label="Bucket behind by"
        value={duration(lag)}
        note={`${bytes(known.reduce((sum, v) => sum + v.dirty_bytes, 0))} to upload`}
        tone={(outage || known.some(lagging)) && "warning"}
        {...unknown}
      />
      <Tile
        label="Cache full in"
        value={first ? duration(fullIn) : outage ? "Unknown" : "Not filling"}
        note={first ? `${first.name} fills first` : outage ? "No estimate yet" : "At the recent write rate"}
        tone={known.some(filling) && "warning"}
        {...(!first && unknown)}
      />
      <Tile
        label="Nodes up"
        value={`${o.nodes.length - down.length} of ${o.nodes.length}`}
        note={
          down.length
            ? `Down: ${down.map((n) => shortID(n.id)).join(", ")}`
            : o.member
              ? `Leader: ${shortID(o.nodes.find((n) => n.leader)?.id)}`
              : "Standalone"
        }
        tone={down.length > 0 && "warning"}
      />
    </div>
  );
}

function progress({ done, total, unit }: Operation) {
  const amount = (n: number) => (unit === "bytes" ? bytes(n) : count(n, unit.replace(/s$/, "")));
  return total ? (
    <Meter ratio={done / total}>
      {unit === "bytes" ? bytes(done) : number(done)} of {amount(total)}
    </Meter>
  ) : (
    amount(done)
  );
}

/** Replaces the pages that would show an incomplete overview as an empty cluster. */
export const UnknownStatePage = ({ overview }: { overview: Overview }) => (
  <>
    <Heading title="Cluster state unknown" />
    <Notice tone="critical">
      Volumes, targets and nodes are unknown until this node is part of a quorum.
    </Notice>
    <Problems list={problems(overview)} />
  </>
);

export function OverviewPage({ overview: o }: { overview: Overview }) {
  const found = problems(o);
  const { tone, title } = verdict(found, useContext(Stale));
  const size = o.volumes.reduce((sum, v) => sum + v.size_bytes, 0);
  return (
    <>
      <Heading title="Overview">
        <CreateVolume member={o.member} />
      </Heading>
      <div class={`verdict ${tone}`} role="status">
        <Icon name={tone} />
        <div>
          <h2>{title}</h2>
          <p>
            {found.map((p) => p.title).join(" · ") ||
              `${count(o.volumes.length, "volume")} on ${count(o.nodes.length, "node")}, ${bytes(size)} provisioned`}
          </p>
        </div>
      </div>
      <Tiles overview={o} />
      <Problems list={found} />
      {o.operations.length > 0 && (
        <Card title="Operations">
          <Table
            rows={o.operations}
            empty=""
            columns={{
              Operation: (op) => words(op.kind),
              Subject: (op) => op.volume ?? shortID(op.node),
              Progress: progress,
              State: (op) => op.error ?? words(op.state),
            }}
          />
        </Card>
      )}
      <Card title="Volumes" actions={<a href="#/volumes">All volumes</a>}>
        <VolumeTable volumes={bySeverity(o.volumes).slice(0, 6)} member={o.member} />
      </Card>
      <Card title="Recent events" actions={<a href="#/events">All events</a>}>
        <EventTable events={o.events.slice(-6)} />
      </Card>
    </>
  );
}
