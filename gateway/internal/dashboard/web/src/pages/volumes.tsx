import { useState } from "preact/hooks";
import { CreateVolume } from "../actions";
import { bytes, duration, shortID } from "../format";
import { volumeStatus } from "../health";
import { ImportImage } from "../images";
import { RestoreVolume } from "../restore";
import type { Overview, VolumeBase, VolumeSummary } from "../types";
import { Card, contains, Heading, Search, Status, Table, Usage, VolumeLink } from "../ui";

export const labelsOf = (v: VolumeBase) => Object.entries(v.labels ?? {}).map((pair) => pair.join("="));

export const bySeverity = (volumes: VolumeSummary[]) =>
  volumes.toSorted((a, b) => volumeStatus(a).rank - volumeStatus(b).rank);

export function VolumeTable({
  volumes,
  member,
  filtered,
}: {
  volumes: VolumeSummary[];
  member: boolean;
  filtered?: boolean;
}) {
  return (
    <Table
      rows={volumes}
      id={(v) => v.uuid}
      empty={
        filtered ? "No volume matches the filter." : "No volumes yet. Create one, then map it to a target."
      }
      columns={{
        Name: (v) => <VolumeLink name={v.name} />,
        Status: (v) => <Status {...volumeStatus(v)} />,
        Size: (v) => bytes(v.size_bytes),
        "Ack / flush": (v) => `${v.policy.ack} / ${v.policy.flush}`,
        "Dirty data": (v) => (v.stale ? "–" : <Usage used={v.dirty_bytes} total={v.dirty_budget_bytes} />),
        "Bucket lag": (v) => (v.stale ? "–" : duration(v.rpo_seconds)),
        "In sync": member && ((v) => (v.stale ? "–" : `${v.replicas_in_sync} of ${v.replicas}`)),
        Owner: member && ((v) => <code>{shortID(v.owner)}</code>),
      }}
    />
  );
}

export function VolumesPage({ overview: o }: { overview: Overview }) {
  const [query, setQuery] = useState("");
  const volumes = o.volumes.filter((v) => contains([v.name, volumeStatus(v).title, ...labelsOf(v)], query));
  return (
    <>
      <Heading title="Volumes">
        <Search label="Filter volumes" onInput={setQuery} />
        <RestoreVolume />
        <ImportImage />
        <CreateVolume member={o.member} />
      </Heading>
      <Card>
        <VolumeTable volumes={bySeverity(volumes)} member={o.member} filtered={!!query} />
      </Card>
    </>
  );
}
