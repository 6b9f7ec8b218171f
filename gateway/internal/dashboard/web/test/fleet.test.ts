import assert from "node:assert/strict";
import test from "node:test";
import { runBatch } from "../src/batch";
import {
  choices,
  filterVolumes,
  labelsOf,
  parseLabels,
  sorted,
  unknownLosses,
  volumeKeys,
} from "../src/fleet";
import type { Overview, Standby } from "../src/types";

const fleet = {
  member: true,
  nodes: [
    { id: "n0", name: "zulu" },
    { id: "n1", name: "alpha" },
  ],
  problems: [{ id: "weak_policy", volumes: ["vm7", "vm8"] }],
  volumes: Array.from({ length: 1000 }, (_, i) => ({
    name: `vm${i}`,
    owner: `n${i % 2}`,
    policy: { ack: i < 10 ? "local" : "quorum", flush: "quorum" },
    labels: { team: `t${i % 4}`, serial: `s${i}` },
    mappings: i < 900 ? [{ target: `iqn.2026-11.com.example:host${i % 100}` }] : [],
    lacks: i % 10 ? undefined : ["history", "mirror", i % 100 ? "schedule" : "snapshot"],
    load: i % 100 ? undefined : { read_iops: i, write_iops: 1 },
    health: { severity: i === 8 ? "critical" : i === 7 ? "notice" : "ok" },
  })),
} as unknown as Overview;

test("filters match whole values and combine", () => {
  const found = (query: string) => filterVolumes(fleet, new URLSearchParams(query)).length;
  assert.equal(found(""), 1000);
  assert.equal(found("owner=n1"), 500);
  assert.equal(found("target=iqn.2026-11.com.example:host1"), 9, "host1 is not host10");
  assert.equal(found("target=Not mapped"), 100);
  assert.equal(found("policy=local / quorum"), 10);
  assert.equal(found("label=team=t1&owner=n1"), 250);
  assert.equal(found("label=team=t1&owner=n0"), 0);
  assert.equal(found("problem=weak_policy"), 2);
  assert.equal(found("coverage=mirror"), 100);
  assert.equal(found("coverage=snapshot"), 10);
  assert.equal(found("coverage=none"), 10);
  assert.equal(found("problem=closed"), 0);
  assert.equal(found("q=ALPHA vm99"), 6);
});

test("a filter offers the most common values only", () => {
  const offered = choices(fleet.volumes, { values: labelsOf });
  assert.equal(offered.length, 200);
  assert.deepEqual(offered.at(-1), ["team=t3", 250]);
});

test("sorting", () => {
  const top = (order: string) =>
    sorted(fleet.volumes, volumeKeys(fleet), order)
      .slice(0, 3)
      .map((v) => v.name);
  assert.deepEqual(top("-IOPS"), ["vm900", "vm800", "vm700"]);
  assert.deepEqual(top("-Status"), ["vm8", "vm7", "vm0"]);
  assert.deepEqual(top("Name"), ["vm0", "vm1", "vm2"]);
  assert.deepEqual(top("Owner"), ["vm1", "vm3", "vm5"]);
  assert.deepEqual(top("__proto__"), ["vm0", "vm1", "vm2"]);
});

test("labels", () => {
  assert.deepEqual(parseLabels(" a =b=c \r\n\nempty=\n"), { a: "b=c ", empty: "" });
  assert.throws(() => parseLabels("a=b\nc"), /invalid label "c"/);
});

test("a batch is bounded, goes on after a failure, and can be stopped", async () => {
  const stop = new AbortController();
  let [running, most] = [0, 0];
  const started: number[] = [];
  async function job(i: number) {
    started.push(i);
    most = Math.max(most, ++running);
    if (i === 49) stop.abort();
    await new Promise(setImmediate);
    running--;
    if (i === 3) throw new Error("refused");
    return `job ${i}`;
  }
  const outcomes = await runBatch([...Array(1000).keys()], job, stop.signal, () => {});
  assert.equal(most, 4);
  assert.deepEqual(started, [...Array(50).keys()]);
  assert.deepEqual(outcomes[3], { item: 3, state: "failed", text: "refused" });
  assert.deepEqual(outcomes[49], { item: 49, state: "done", text: "job 49" });
  assert.equal(outcomes.filter((o) => o.state === "skipped").length, 950);
});

test("a standby's loss is unknown for unreported and unlisted volumes", () => {
  const standby = {
    total_volumes: 3,
    volumes: [{ report_age_seconds: 0 }, { report_age_seconds: null }],
  } as Standby;
  assert.equal(unknownLosses(standby), 2);
});

test("after a handover, the loss is unknown for failing, unread and unlisted volumes", () => {
  const volumes = ["current", "warming", "catching_up", "failing"].map((state) => ({ state }));
  assert.equal(unknownLosses({ handed_over: true, total_volumes: 5, volumes } as Standby), 3);
});
