import { MapDisk, Unmap, VolumeActions } from "../actions";
import { url } from "../api";
import { ConnectDisk, Detach } from "../attach";
import { hostOfMapping, labelsOf, noLoad } from "../fleet";
import { LastingDialogs } from "../form";
import { bytes, number, readableURLs, sentence, timestamp } from "../format";
import { VolumeHistory } from "../history";
import { ExportImage } from "../images";
import { ChangeLabels, ClearReservations, DeleteVolume, Pin, Protect, Rename } from "../jobs";
import { Limits } from "../limits";
import { usePoll } from "../live";
import { LoadTiles } from "../load";
import { VolumeMirrors } from "../mirrors";
import { Performance } from "../performance";
import { Copies } from "../placement";
import { Durability } from "../policy";
import { Problems, VolumeStatus } from "../problems";
import { RecentLoad, useRecent } from "../recent";
import { UndoRevert } from "../revert";
import { Schedules } from "../schedules";
import { Snapshots } from "../snapshots";
import type { Mapping, Overview, Volume } from "../types";
import { Badge, Card, Facts, Heading, Loaded, Notice, Table } from "../ui";
import { Internals } from "./internals";
import { VolumeRecovery } from "./recovery";
import { Storage } from "./storage";
import { ConnectLink, Initiators } from "./targets";

const MappingActions = ({ volume: v, mapping: m }: { volume: Volume; mapping: Mapping }) => (
  <div class="actions">
    {m.host ? <ConnectDisk volume={v} mapping={m} /> : <ConnectLink target={m.target} />}
    {m.host ? <Detach volume={v} mapping={m} /> : <Unmap {...m} volume={v.name} />}
  </div>
);

const Hosts = ({ volume: v }: { volume: Volume }) => (
  <Card title="Hosts">
    <Table
      rows={v.mappings}
      size={5}
      id={(m) => `${m.target}/${m.lun}`}
      empty="Not attached to a host."
      columns={{
        Name: (m) => (
          <>
            {m.host ? hostOfMapping(m) : `Hosts of ${m.target}`}
            <small>{m.read_only ? "Read-only" : "Read and write"}</small>
          </>
        ),
        Actions: (m) => <MappingActions volume={v} mapping={m} />,
      }}
    />
  </Card>
);

function PresentLoad({ volume }: { volume: string }) {
  const recent = useRecent(volume);
  return (
    <>
      <LoadTiles load={recent.data?.load ?? noLoad} />
      <RecentLoad from={recent} titles={["IOPS", "Latency"]} volume={volume} />
    </>
  );
}

function Summary({ volume: v, overview: o }: { volume: Volume; overview: Overview }) {
  return (
    <>
      {!v.trash && v.state !== "importing" && <PresentLoad volume={v.name} />}
      <div class="columns filled">
        <Hosts volume={v} />
        <Card title="Space">
          <Facts
            of={{
              Size: bytes(v.size_bytes),
              Stored: v.storage.measured ? bytes(v.storage.stored_bytes) : "Not measured yet",
              Snapshots: <a href={url`#/volumes/${v.name}/protection`}>{number(v.snapshots.count)}</a>,
            }}
          />
        </Card>
        <Durability volume={v} overview={o} />
        {o.member && <Copies volume={v} overview={o} />}
      </div>
    </>
  );
}

/** What is rarely read or changed. */
function Manage({ volume: v, overview: o }: { volume: Volume; overview: Overview }) {
  return (
    <>
      <div class="columns">
        <Card
          title="Identity"
          actions={
            <>
              {!v.trash && <Rename volume={v} />}
              <ChangeLabels volume={v} />
            </>
          }
        >
          <Facts
            of={{
              UUID: <code>{v.uuid}</code>,
              NAA: <code>{v.naa}</code>,
              Bucket: <code>{readableURLs(v.bucket)}</code>,
              Labels: v.labels ? labelsOf(v).map((label) => <div key={label}>{label}</div>) : "None",
            }}
          />
        </Card>
        <Storage volume={v} />
        <Card title="Read cache" actions={<Pin volume={v} />}>
          <Facts
            of={{
              Cached: bytes(v.cache?.resident_bytes ?? 0),
              Pinned: v.cache?.pin_error ?? (v.cache?.mode === "pinned" ? "Yes" : "No"),
            }}
          />
        </Card>
        <Limits volume={v} />
      </div>
      {!v.trash && (
        <Card
          title="Export and deletion"
          actions={
            <>
              <ExportImage name={v.name} size={v.size_bytes} />
              <Protect volume={v} />
              <DeleteVolume volume={v} />
            </>
          }
        >
          <Facts of={{ Protected: v.protected ? "Yes: deletion is refused" : "No" }} />
        </Card>
      )}
      <Internals volume={v} member={o.member} />
    </>
  );
}

function Access({ volume: v }: { volume: Volume }) {
  return (
    <>
      {" "}
      <Card title="Mappings" actions={!v.trash && <MapDisk name={v.name} />}>
        <Table
          rows={v.mappings}
          id={(m) => `${m.target}/${m.lun}`}
          empty="Not mapped. Attach the volume to a host, or map it to a target of your own."
          columns={{
            Target: (m) => (
              <>
                {m.host && <div>{hostOfMapping(m)}</div>}
                {m.host ? <small>{m.target}</small> : m.target}
              </>
            ),
            LUN: (m) => m.lun,
            Access: (m) => (m.read_only ? "Read-only" : "Read and write"),
            Actions: (m) => <MappingActions volume={v} mapping={m} />,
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

const tabs = ["summary", "performance", "protection", "access", "manage"];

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
  const volume = usePoll("GET /v1/volumes/{name}", { name }, 2_000);
  const { trash, diagnosis } = volume.data ?? {};
  const summary = [...o.volumes, ...o.trashed].find((v) => v.name === name);
  // "standby" is another node's view, given when the owner does not answer.
  const error =
    volume.error ??
    (summary?.stale || volume.data?.state === "standby" ? "the owner is not reporting" : undefined);
  return (
    <LastingDialogs>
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
      {diagnosis && !error && (
        <p class={diagnosis.remedy ? "diagnosis notice warning" : "diagnosis muted"}>
          {diagnosis.text} {diagnosis.remedy}
        </p>
      )}
      <Problems overview={o} volume={name} />
      {volume.data?.snapshots.count && !trash ? <UndoRevert volume={volume.data} now={o.time} /> : null}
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
              {tab === "summary" && <Summary volume={v} overview={o} />}
              {tab === "protection" && <Protection volume={v} />}
              {tab === "access" && <Access volume={v} />}
              {tab === "manage" && <Manage volume={v} overview={o} />}
            </>
          )}
        </Loaded>
      )}
    </LastingDialogs>
  );
}
