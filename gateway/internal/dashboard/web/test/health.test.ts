import assert from "node:assert/strict";
import test from "node:test";
import { problems, verdict, volumeStatus } from "../src/health";
import type { ClusterNode, Overview, VolumeSummary } from "../src/types";

const healthy = {
  name: "db",
  state: "available",
  contract_met: true,
  replicas: 3,
  replicas_in_sync: 3,
  rpo_seconds: 2,
} as VolumeSummary;
const overview = (...volumes: VolumeSummary[]): Overview => ({
  time: "",
  member: true,
  health: "working",
  nodes: [],
  events: [],
  operations: [],
  volumes,
});

const cases: [Partial<VolumeSummary>, string, string][] = [
  [{}, "Healthy", "ok"],
  [{ stale: true }, "State unknown", "critical"],
  [{ state: "locked" }, "Locked", "critical"],
  [{ state: "fenced" }, "Not served", "critical"],
  [{ state: "from a later version" }, "Not served", "critical"],
  [{ bucket_damage: "1 object" }, "Bucket damaged", "critical"],
  [{ damaged_snapshots: 1 }, "Snapshot damaged", "warning"],
  [{ contract_met: false, writers_slowed: true }, "Contract not met", "critical"],
  [{ bucket_down_since: "now" }, "Bucket unreachable", "warning"],
  [{ destage_failing_since: "now" }, "Uploads failing", "warning"],
  [{ writers_slowed: true }, "Writes throttled", "warning"],
  [{ full_in_seconds: 0 }, "Cache filling", "warning"],
  [{ rpo_seconds: 301 }, "Uploads behind", "warning"],
  [{ replicas_in_sync: 2 }, "Replica out of sync", "warning"],
];
for (const [change, title, tone] of cases) {
  test(title, () => {
    const volume = { ...healthy, ...change };
    assert.equal(volumeStatus(volume).title, title);
    assert.equal(verdict(problems(overview(healthy, volume)), false).tone, tone);
  });
}

test("one cause is one problem, and lost quorum comes first", () => {
  const lost = { ...healthy, stale: true, state: "standby" };
  const found = problems({ ...overview(lost, lost), health: "cut off" });
  assert.deepEqual(
    found.map((p) => p.title),
    ["No quorum", "State unknown"],
  );
});

test("lost writes are a problem for an hour", () => {
  const events = [
    { time: "2026-01-01T03:00:00Z", severity: "error", type: "writes_lost", volume: "db", text: "" },
  ];
  const toneAt = (time: string) => verdict(problems({ ...overview(healthy), events, time }), false).tone;
  assert.equal(toneAt("2026-01-01T03:59:00Z"), "critical");
  assert.equal(toneAt("2026-01-01T04:01:00Z"), "ok");
});

test("without quorum, every next step is to start the other nodes", () => {
  const nodes = [
    { id: "a", reachable: true, status: { cluster: "cut off", peers_unreachable: "b:7", bucket: {} } },
    { id: "b", address: "b:7" },
  ] as unknown as ClusterNode[];
  const o = { ...overview({ ...healthy, state: "standby" }), health: "cut off", nodes };
  assert.deepEqual(
    problems(o).map((p) => p.title),
    ["No quorum", "Not served", "Node b is unreachable"],
  );
  for (const p of problems(o)) assert.match(p.next, /^Start the/);
  assert.deepEqual(
    problems({ ...o, incomplete: true }).map((p) => p.detail),
    ["Unreachable peers: b:7"],
  );
});

test("a node's missing key and a pending upgrade need attention", () => {
  const status = { bucket: {}, key_missing: ["db"], upgrade_pending: true };
  const nodes = [{ id: "a", self: true, reachable: true, alive: true, status }] as unknown as ClusterNode[];
  assert.deepEqual(
    problems({ ...overview(healthy), nodes }).map((p) => p.command),
    ["key status", "upgrade status"],
  );
});
