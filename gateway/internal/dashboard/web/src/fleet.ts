// Filtering, sorting and totals for the list of volumes.
import { availability } from "./availability";
import { presetOf } from "./durability";
import { duration, sentence, shortID } from "./format";
import type {
  HostLoad,
  Load,
  Mapping,
  NodeOverview,
  Overview,
  OverviewUpdate,
  Standby,
  StandbyVolume,
  VolumeBase,
  VolumeSummary,
} from "./types";

export const labelsOf = (v: VolumeBase) => Object.entries(v.labels ?? {}).map((pair) => pair.join("="));
/** The host of an attachment. Any other mapping is known by its target. */
export const hostOfMapping = (m: Mapping) => m.host_name ?? m.host ?? m.target;
export const hostsOf = (v: VolumeBase) => [...new Set(v.mappings.map(hostOfMapping))];
export const policyOf = ({ policy: p }: VolumeBase) => (p.ack === p.flush ? p.ack : `${p.ack} / ${p.flush}`);
export const iops = (l?: HostLoad) => (l ? l.read_iops + l.write_iops : 0);
export const throughput = (l?: HostLoad) => (l ? l.read_bytes_per_second + l.write_bytes_per_second : 0);
/** Whether a host has been waiting for so long that the averages would hide it. */
export const isWaiting = (l?: HostLoad) => (l?.wait_seconds ?? 0) >= 2;
export const sum = <T>(rows: T[], of: (row: T) => number | undefined) =>
  rows.reduce((total, row) => total + (of(row) ?? 0), 0);

export const noLoad: Load = {
  read_iops: 0,
  write_iops: 0,
  read_bytes_per_second: 0,
  write_bytes_per_second: 0,
  latency_seconds: 0,
};

/** The latency in a table of volumes or hosts. */
export function latencyOf(l?: HostLoad) {
  if (isWaiting(l)) return `Waiting ${duration(l?.wait_seconds ?? 0)}`;
  return l?.latency_seconds ? duration(l.latency_seconds) : undefined;
}

/** As in the charts and the metrics, this is a share of the bytes read from uploaded data. */
export const hitRatio = ({ hit_bytes_per_second: hit = 0, miss_bytes_per_second: missed = 0 }: Load) =>
  hit + missed > 0 ? hit / (hit + missed) : undefined;

/** After a handover, a volume's loss is known once the standby has read its whole log without error. */
export const lossIsKnown = (s: Standby, v: StandbyVolume) =>
  s.handed_over ? ["current", "warming"].includes(v.state) : v.report_age_seconds !== null;

/** The number of volumes for which a standby cannot tell what a promotion would lose. */
export const unknownLosses = (s: Standby) =>
  s.total_volumes - s.volumes.filter((v) => lossIsKnown(s, v)).length;

export const nodeName = (o: Pick<Overview, "nodes">, id?: string) =>
  o.nodes.find((n) => n.id === id)?.name || shortID(id);

const formatLevels = { hostNames: 6, revert: 6, transports: 8, hostKinds: 9, releasedReverts: 9 };

/** Whether a feature needs a format level that the site has not finalized. */
export const awaitsUpgrade = (feature: keyof typeof formatLevels, o?: Overview) =>
  !!o?.nodes.some((n) => n.self && n.status && (n.status.format_level ?? 0) < formatLevels[feature]);

/** A property that volumes can be filtered by. */
export interface Facet {
  values: (v: VolumeSummary) => string[];
  text?: (value: string) => string;
}

/** The safeguards that a volume lacks, and "none" if it has nothing but its current state. */
const gapsOf = ({ lacks = [] }: VolumeSummary) =>
  ["snapshot", "history", "mirror"].every((kind) => lacks.includes(kind)) ? [...lacks, "none"] : lacks;

export function facetsOf(o: Overview): Record<string, Facet> {
  const affected = o.problems.map((p) => ({ id: p.id, volumes: new Set(p.volumes) }));
  return {
    problem: {
      values: (v) => affected.filter((p) => p.volumes.has(v.name)).map((p) => p.id),
      text: (id) => o.problems.find((p) => p.id === id)?.title ?? "Closed problem",
    },
    ...(o.member && { owner: { values: (v) => (v.owner ? [v.owner] : []), text: (id) => nodeName(o, id) } }),
    host: { values: (v) => (v.mappings.length ? hostsOf(v) : ["Not attached"]) },
    durability: { values: (v) => [presetOf(v.policy, o.member)], text: sentence },
    label: { values: labelsOf },
    coverage: {
      values: gapsOf,
      text: (kind) => (kind === "none" ? "No snapshot, history or mirror" : `No ${kind}`),
    },
  };
}

/** The most common values of a facet with their counts, in alphabetical order. */
export function choices(volumes: VolumeSummary[], facet: Facet, limit = 200): [string, number][] {
  const counts = new Map<string, number>();
  for (const value of volumes.flatMap(facet.values)) counts.set(value, (counts.get(value) ?? 0) + 1);
  const text = facet.text ?? String;
  return [...counts]
    .sort((a, b) => b[1] - a[1])
    .slice(0, limit)
    .sort((a, b) => compare(text(a[0]), text(b[0])));
}

/** Returns the volumes that have every chosen facet value, and contain every word of the parameter q. */
export function filterVolumes(o: Overview, view: URLSearchParams): VolumeSummary[] {
  const chosen = Object.entries(facetsOf(o)).filter(([name]) => view.get(name));
  const words = view.get("q")?.toLowerCase().match(/\S+/g) ?? [];
  const text = (v: VolumeSummary) =>
    [
      v.name,
      v.uuid,
      availability(v).title,
      v.health?.title,
      policyOf(v),
      nodeName(o, v.owner),
      presetOf(v.policy, o.member),
      ...hostsOf(v),
      ...v.mappings.map((m) => m.target),
      ...labelsOf(v),
    ]
      .join(" ")
      .toLowerCase();
  return o.volumes.filter(
    (v) =>
      chosen.every(([name, facet]) => facet.values(v).includes(view.get(name) ?? "")) &&
      words.every((word) => text(v).includes(word)),
  );
}

export type SortKeys<T> = Record<string, (row: T) => string | number>;

const collator = new Intl.Collator("en", { numeric: true });
const compare = (a: string | number, b: string | number) =>
  typeof a === "number" && typeof b === "number" ? a - b : collator.compare(String(a), String(b));

/** Sorts by the column named in order; a leading "-" reverses it. Equal rows keep their order. */
export function sorted<T>(rows: T[], keys: SortKeys<T>, order: string): T[] {
  const [, key] = Object.entries(keys).find(([name]) => name === order.replace(/^-/, "")) ?? [];
  const sign = order.startsWith("-") ? -1 : 1;
  return key ? rows.toSorted((a, b) => sign * compare(key(a), key(b))) : rows;
}

/** Applies an event of the overview's stream, which lists only the volumes that changed. */
export function applyUpdate(old: Overview | undefined, update: OverviewUpdate): Overview {
  const known = old ? [...old.volumes, ...old.trashed] : [];
  const byID = new Map([...known, ...update.volumes].map((v) => [v.uuid, v]));
  for (const uuid of update.removed ?? []) byID.delete(uuid);
  const all = sorted([...byID.values()], { name: (v) => v.name }, "name");
  return { ...update, volumes: all.filter((v) => !v.trashed), trashed: all.filter((v) => v.trashed) };
}

const severities = ["ok", "notice", "warning", "critical"];

export const volumeKeys = (o: Overview): SortKeys<VolumeSummary> => ({
  Name: (v) => v.name,
  Status: (v) => severities.indexOf(v.health?.severity ?? "ok"),
  Durability: (v) => presetOf(v.policy, o.member),
  IOPS: (v) => iops(v.load),
  Throughput: (v) => throughput(v.load),
  Latency: (v) => Math.max(v.load?.latency_seconds ?? 0, v.load?.wait_seconds ?? 0),
  Size: (v) => v.size_bytes,
  Stored: (v) => v.stored_bytes,
  Lag: (v) => v.rpo_seconds,
  Owner: (v) => nodeName(o, v.owner),
  Host: (v) => hostsOf(v)[0] ?? "",
});

/** How far the replacement of a node has come since the overview before it. */
export function replacementProgress(before: Overview, now: Overview, old: Pick<NodeOverview, "id" | "name">) {
  const voters = (o: Overview) => o.nodes.filter((n) => n.voter).length;
  const known = new Set(before.nodes.map((n) => n.id));
  const removed = !now.nodes.some((n) => n.id === old.id);
  // If the new node had joined before, both had one name, to which the server appends their IDs.
  const isNew = (n: NodeOverview) => !known.has(n.id) || old.name === `${n.name}-${shortID(old.id)}`;
  const joined = removed && now.nodes.some((n) => isNew(n) && n.condition === "up");
  // Between the removal and the join, a volume has fewer replicas, all of them in sync.
  const had = new Map(before.volumes.map((v) => [v.uuid, v.replicas]));
  const whole = now.volumes.filter(
    (v) => !v.stale && v.replicas_in_sync >= Math.max(v.replicas, had.get(v.uuid) ?? 0),
  ).length;
  const volumes = now.volumes.length;
  return { joined, whole, volumes, complete: joined && whole === volumes && voters(now) >= voters(before) };
}

/** Parses one KEY=VALUE per line. The server checks the keys and values. */
export function parseLabels(text: string): Record<string, string> {
  const lines = text.split(/\r?\n/).filter((line) => line.trim());
  return Object.fromEntries(
    lines.map((line) => {
      const at = line.indexOf("=");
      if (at < 0) throw new Error(`invalid label "${line}": use KEY=VALUE`);
      return [line.slice(0, at).trim(), line.slice(at + 1)];
    }),
  );
}
