import { useContext } from "preact/hooks";
import { Unmap, VolumeActions } from "../actions";
import { url } from "../api";
import { labelsOf } from "../fleet";
import { bytes, count, duration, number, readableURLs, sentence, timestamp } from "../format";
import { VolumeHistory } from "../history";
import { ChangeLabels, ClearReservations, Pin } from "../jobs";
import { Limits } from "../limits";
import { usePoll } from "../live";
import { VolumeMirrors } from "../mirrors";
import { Performance } from "../performance";
import { Problems, VolumeStatus } from "../problems";
import { Schedules } from "../schedules";
import { Snapshots } from "../snapshots";
import type { Overview, Volume } from "../types";
import { Badge, Card, Facts, Heading, Loaded, NodeName, Notice, Stale, Status, Table, Usage } from "../ui";
import { VolumeRecovery } from "./recovery";
import { Storage } from "./storage";
import { ConnectLink, Initiators } from "./targets";

const stages = [
  ["acked", "memory", "Acknowledged", "Confirmed to the initiator"],
  ["local", "local", "Local", "In the owner's journal"],
  ["quorum", "quorum", "Quorum", "On a majority of replicas"],
  ["object", "object", "Object", "In the bucket"],
] as const;

function Pipeline({ volume: v, member }: { volume: Volume; member: boolean }) {
  const stale = useContext(Stale);
  return (
    <Card
      title="Write pipeline"
      actions={
        v.survives && (
          <p>
            Survives now: <b>{stale ? "unknown" : v.survives.text}</b>
          </p>
        )
      }
    >
      <ol class="pipeline">
        {stages
          .filter(([mark]) => member || mark !== "quorum")
          .map(([mark, level, title, place]) => {
            const { lsn } = v.watermarks[mark];
            const behind = v.watermarks.acked.lsn - lsn;
            return (
              <li key={mark} class={stale ? "neutral" : behind > 0 ? "behind" : "ok"}>
                <div class="inline">
                  <h3>{title}</h3>
                  {v.policy.ack === level && <Badge>ack</Badge>}
                  {v.policy.flush === level && <Badge>flush</Badge>}
                </div>
                <small>{place}</small>
                <strong>
                  {stale ? "Unknown" : behind > 0 ? `${count(behind, "write")} behind` : "Up to date"}
                </strong>
                <small>Sequence number {number(lsn)}</small>
              </li>
            );
          })}
      </ol>
      <p class="footnote">{v.contract}</p>
    </Card>
  );
}

function Summary({ volume: v, member }: { volume: Volume; member: boolean }) {
  return (
    <>
      <Pipeline volume={v} member={member} />
      <div class="columns">
        <Card title="Space" actions={<Pin volume={v} />}>
          <Facts
            of={{
              Size: bytes(v.size_bytes),
              "Dirty data": (
                <Usage used={v.dirty_bytes} total={v.dirty_budget_bytes} warn={v.writers_slowed} />
              ),
              "Recovery point": v.recovery_point && (
                <>
                  {duration(v.recovery_point.seconds)}{" "}
                  {v.recovery_point.missed_since && (
                    <Badge tone="warning">Missed since {timestamp(v.recovery_point.missed_since)}</Badge>
                  )}
                  {v.recovery_point.misses > 0 && (
                    <small>Missed {count(v.recovery_point.misses, "time")}</small>
                  )}
                </>
              ),
              "In the read cache": bytes(v.cache?.resident_bytes ?? 0),
              Pinned: v.cache?.pin_error ?? (v.cache?.mode === "pinned" ? "Yes" : "No"),
            }}
          />
        </Card>
        <Storage volume={v} />
        <Card title="Replicas">
          <Table
            rows={v.replicas ?? []}
            empty="A standalone node has no replicas."
            columns={{
              Node: (r) => <NodeName id={r.node} />,
              Role: (r) => (r.node === v.owner ? "Owner" : "Replica"),
              Status: (r) =>
                r.in_sync ? (
                  <Status tone="ok" title="In sync" />
                ) : (
                  <Status tone="warning" title="Out of sync" />
                ),
              Sequence: (r) => number(r.lsn),
            }}
          />
        </Card>
        <Card title="Identity" actions={<ChangeLabels volume={v} />}>
          <Facts
            of={{
              UUID: <code>{v.uuid}</code>,
              NAA: <code>{v.naa}</code>,
              Bucket: <code>{readableURLs(v.bucket)}</code>,
              Labels: v.labels ? labelsOf(v).map((label) => <div key={label}>{label}</div>) : "None",
            }}
          />
        </Card>
        <Limits volume={v} />
      </div>
    </>
  );
}

function Access({ volume: v }: { volume: Volume }) {
  return (
    <>
      {" "}
      <Card title="Mappings">
        <Table
          rows={v.mappings}
          id={(m) => `${m.target}/${m.lun}`}
          empty="Not mapped. Map the volume to a target so that initiators can use it."
          columns={{
            Target: (m) => m.target,
            LUN: (m) => m.lun,
            Access: (m) => (m.read_only ? "Read-only" : "Read and write"),
            Actions: (m) => (
              <div class="actions">
                <ConnectLink target={m.target} />
                <Unmap {...m} volume={v.name} />
              </div>
            ),
          }}
        />
      </Card>
      {v.reservations && (
        <Card
          title={`Persistent reservation: ${v.reservations.type}`}
          actions={<ClearReservations volume={v} />}
        >
          <Table
            rows={v.reservations.registrants}
            empty="No initiator is registered."
            columns={{
              Initiator: (r) => r.initiator,
              ISID: (r) => <code>{r.isid}</code>,
              Key: (r) => <code>{r.key}</code>,
              Role: (r) => (r.holder ? "Holder" : "Registered"),
            }}
          />
        </Card>
      )}
      <Initiators targets={v.mappings.map((m) => m.target)} />
    </>
  );
}

function Protection({ volume: v }: { volume: Volume }) {
  return (
    <>
      {" "}
      {v.state !== "importing" && v.state !== "deleting" && (
        <>
          <VolumeHistory volume={v} />
          <Snapshots volume={v} />
        </>
      )}
      <Schedules volume={v.name} />
      <VolumeMirrors volume={v} />
      <VolumeRecovery volume={v} />
    </>
  );
}

const tabs = ["summary", "performance", "protection", "access"];

export function VolumePage({
  name,
  tab: wanted,
  query,
  overview: o,
}: {
  name: string;
  tab?: string;
  query?: string;
  overview: Overview;
}) {
  const tab = tabs.find((t) => t === wanted) ?? "summary";
  const volume = usePoll<Volume>(url`v1/volumes/${name}`, 2_000);
  const trash = volume.data?.trash;
  const summary = o.volumes.find((v) => v.name === name);
  // "standby" is another node's view, given when the owner does not answer.
  const error =
    volume.error ??
    (summary?.stale || volume.data?.state === "standby" ? "the owner is not reporting" : undefined);
  return (
    <>
      <Heading
        title={name}
        status={
          <>
            {summary && <VolumeStatus volume={summary} />}
            {volume.data?.protected && <Badge>Protected from deletion</Badge>}
          </>
        }
      >
        {volume.data && <VolumeActions volume={volume.data} overview={o} />}
      </Heading>
      <Problems overview={o} volume={name} />
      {trash && (
        <Notice tone="info">
          Volume {trash.name} was deleted. It will be purged on {timestamp(trash.purge_at)} or later.
          {trash.held_by && ` Held by: ${trash.held_by}.`}
        </Notice>
      )}
      <div class="tabs" role="navigation" aria-label="Volume">
        {tabs.map((t) => (
          <a key={t} href={url`#/volumes/${name}/${t}`} aria-current={t === tab && "page"}>
            {sentence(t)}
          </a>
        ))}
      </div>
      {tab === "performance" ? (
        <Performance key={query} volume={name} query={query} />
      ) : (
        <Loaded from={{ ...volume, error }}>
          {(v) => (
            <>
              {tab === "summary" && <Summary volume={v} member={o.member} />}
              {tab === "protection" && <Protection volume={v} />}
              {tab === "access" && <Access volume={v} />}
            </>
          )}
        </Loaded>
      )}
    </>
  );
}
