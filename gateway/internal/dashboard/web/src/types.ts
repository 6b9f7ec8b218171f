// The parts of the API (gateway/api) that the dashboard reads.

export interface Policy {
  ack: string;
  flush: string;
  on_unmet: string;
  recovery_point_seconds?: number;
}

export type Severity = "critical" | "warning" | "notice" | "ok";

export interface Problem {
  id: string;
  code: string;
  severity: Severity;
  since: string;
  title: string;
  summary: string;
  detail?: string;
  next: string;
  command?: string;
  volumes?: string[];
  action?: "acknowledge" | "dismiss";
  dismissed?: boolean;
}

export interface Load {
  read_iops: number;
  write_iops: number;
  read_bytes_per_second: number;
  write_bytes_per_second: number;
  latency_seconds: number;
}

export interface VolumeMirror {
  name: string;
  state: string;
  watermark: { lsn: number };
  lag_seconds: number;
  error?: string;
}

export interface Standby {
  role: string;
  buckets: string[];
  warnings: string[];
  unfenced?: string;
  handed_over: boolean;
  report_age_seconds: number | null;
  targets: number;
  total_volumes: number;
  volumes: {
    uuid: string;
    name: string;
    state: string;
    error?: string;
    last_write: string | null;
    loss_seconds: number;
    report_age_seconds: number | null;
    hot_bytes: number;
    cached_bytes: number;
  }[];
}

export interface VolumeBase {
  name: string;
  uuid: string;
  size_bytes: number;
  policy: Policy;
  labels?: Record<string, string>;
  mappings: { target: string; lun: number; read_only?: boolean }[];
  owner?: string;
  state: string;
  reason?: string;
  contract_met: boolean;
  dirty_bytes: number;
  dirty_budget_bytes: number;
  writers_slowed?: boolean;
  bucket_damage?: string;
  protected?: boolean;
  mirrors?: VolumeMirror[];
  recovery_point?: { seconds: number; missed_since?: string; misses: number };
  survives?: { node_failures: number; all_nodes?: boolean; text: string };
}

export interface VolumeSummary extends VolumeBase {
  stale?: boolean;
  replicas: number;
  rpo_seconds: number;
  full_in_seconds?: number;
  stored_bytes: number;
  trashed?: boolean;
  load?: Load;
  health?: { severity: Severity; title: string };
}

export interface HistoryWindow {
  seconds: number;
  start?: string;
  end: string;
  clock_stepped?: boolean;
}

export interface Timeline {
  window: HistoryWindow;
  granularity_seconds: number;
  gaps?: { from: string; to?: string; reason: string }[];
  kept_bytes: number;
  measured?: string;
  monthly_cost: number;
  currency: string;
  writes: { start: string; bytes: number }[];
  interval_seconds: number;
  sampled?: boolean;
}

export interface Volume extends VolumeBase {
  history?: HistoryWindow;
  as_of?: string;
  contract: string;
  bucket: string;
  naa: string;
  trash?: { name: string; purge_at: string; held_by?: string };
  origin?: { volume: string; snapshot: string; deleted?: boolean };
  limits?: { max_iops: number; max_bytes_per_second: number; burst_seconds: number };
  throttled_seconds?: number;
  watermarks: Record<"acked" | "local" | "quorum" | "object", { lsn: number; time: string | null }>;
  replicas?: { node: string; in_sync: boolean; lsn: number }[];
  cache?: { mode: string; pin_error?: string; resident_bytes: number };
  reservations?: {
    type: string;
    registrants: { initiator: string; isid: string; key: string; holder: boolean }[];
  };
  encoding: { compress: boolean; encrypted: boolean; master_key?: string };
  storage: {
    measured?: string;
    live_bytes: number;
    stored_bytes: number;
    reclaimable_bytes: number;
    retained_bytes: number;
    pinned_bytes: number;
    pinned_garbage_bytes: number;
    history_bytes?: number;
    waiting?: string;
    retention?: string;
    requests: Record<string, number>;
  };
}

export interface ClusterNode {
  id: string;
  address: string;
  zone?: string;
  state: string;
  self: boolean;
  leader: boolean;
  name: string;
  condition: string;
  down_since?: string;
  drain_pending?: string;
  portals: string[] | null;
  reachable: boolean;
  error?: string;
  status?: {
    version: string;
    started: string;
    sessions: number;
    standby_role?: string;
    rdma?: { address: string; device?: string; link?: string; active: boolean; error?: string }[];
    bucket: { error?: string; local?: boolean };
  };
  capacity?: {
    journal_bytes: number;
    dirty_bytes: number;
    read_cache_bytes: number;
    read_cache_used_bytes: number;
  };
}

export interface ClusterEvent {
  time: string;
  severity: string;
  type: string;
  volume?: string;
  text: string;
  node?: string;
}

export interface Operation {
  id: string;
  kind: string;
  node: string;
  volume?: string;
  state: string;
  done: number;
  total: number;
  unit: string;
  error?: string;
}

export interface Overview {
  time: string;
  member: boolean;
  verdict: Severity;
  problems: Problem[];
  buckets: { url: string; configured: boolean; error?: string; full_since?: string; last_contact?: string }[];
  refused_logins: RefusedLogin[];
  incomplete?: boolean;
  nodes: ClusterNode[];
  volumes: VolumeSummary[];
  events: ClusterEvent[];
  operations: Operation[];
  removed?: string[];
}

export interface Gathered<T> {
  items: T[];
  unreachable: { node: string }[];
}

export interface Snapshot {
  name: string;
  damage?: string;
  frees_bytes?: number;
  uuid: string;
  volume: string;
  created: string;
  size_bytes: number;
  level: string;
  group?: string;
  schedule?: string;
  clones: string[];
  deleted?: boolean;
  mappings: VolumeBase["mappings"];
}

export interface SnapshotDiff {
  ranges: { offset: number; length: number; zero: boolean }[];
  next_offset?: number;
}

export const tiers = ["hourly", "daily", "weekly", "monthly", "yearly"] as const;

export interface Schedule extends Partial<Record<`keep_${(typeof tiers)[number]}`, number>> {
  name: string;
  volumes: string[];
  every_seconds: number;
  offset_seconds: number;
  keep: number;
  at?: string;
  time_zone?: string;
  would_delete?: string[];
  next: string;
  error?: string;
}

type CostAmounts = Record<"storage" | "requests" | "egress" | "total", number>;

export interface BucketCost extends CostAmounts {
  name: string;
  stored_bytes: number;
  put_requests: number;
  get_requests: number;
  egress_bytes: number;
}

export interface VolumeCost extends BucketCost {
  uuid: string;
  advice: { setting: string; text: string; command?: string; saving: number }[];
}

export interface Cost extends CostAmounts {
  prices: { currency: string } & Record<
    "storage_per_gib" | "put_per_thousand" | "get_per_thousand" | "egress_per_gib",
    number
  >;
  observed_seconds: number;
  volumes: VolumeCost[];
  mirrors?: BucketCost[];
  notes: string[];
  unreachable: { node: string }[];
}

export interface Target {
  name: string;
  open: boolean;
  luns: {
    number: number;
    volume: string;
    uuid: string;
    read_only?: boolean;
    snapshot?: string;
    from?: string;
  }[];
  acls: ACL[];
}

export interface ACL {
  initiator: string;
  chap_user?: string;
  mutual_user?: string;
  rotating?: boolean;
}

export interface RefusedLogin {
  target: string;
  initiator: string;
  address: string;
  reason: string;
  count: number;
  last: string;
  node: string;
}

export interface Verification {
  objects: number;
  damaged: { bytes: number }[] | null;
  damaged_snapshots?: Record<string, string>;
}

export interface Repaired {
  rewritten_bytes: number;
  bucket_damage?: string;
  damaged_snapshots?: string[];
}

export interface Restorable {
  from: string;
  volume: string;
  as: string;
}

export interface Restored {
  lsn: number;
  time: string;
  loss?: string;
  policy_warning?: string;
}

export interface AccessToken {
  name: string;
  role: string;
  created: string;
  secret?: string;
  expires?: string;
  scope?: { prefix: string; quota_bytes?: number };
}

export interface Keys {
  nodes: { node: string; keys: string[] | null; error?: string }[];
  volumes: { name: string; master_key: string }[];
}

export interface Upgrade {
  level: number;
  finalized: boolean;
  ready: boolean;
  nodes: { id: string; supported: number }[];
}

export interface Session {
  target: string;
  initiator: string;
  alias?: string;
  transport: string;
  provider?: string;
  device?: string;
  link?: string;
  node?: string;
  started: string;
  connections: string[];
}

export interface AuditEntry {
  time: string;
  principal: string;
  role: string;
  remote?: string;
  action: string;
  path: string;
  request?: string;
  outcome: string;
}

export type Metric = `${"read" | "write"}_${"iops" | "bytes_per_second" | "latency_seconds"}` | "hit_ratio";
export type Sample = { time: number } & Record<Metric, number | null>;

export interface History {
  samples: Sample[];
  waits: Record<`${"window" | "journal" | "replication" | "s3" | "backpressure"}_seconds`, number>;
}
