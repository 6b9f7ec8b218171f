import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { readFileSync } from "node:fs";
import test from "node:test";
import { availability } from "../src/availability";
import { groupJobs, oldest, sortJobs } from "../src/background";
import { runBatch } from "../src/batch";
import { bursts } from "../src/bursts";
import { isChanged, needsAttention } from "../src/changes";
import {
  applyUpdate,
  choices,
  filterVolumes,
  hitRatio,
  latencyOf,
  labelsOf,
  parseLabels,
  replacementProgress,
  sorted,
  unknownLosses,
  volumeKeys,
} from "../src/fleet";
import { bucketNames, hitPercent } from "../src/format";
import { connection } from "../src/paths";
import { choices as flagChoices } from "../src/refusals";
import { hostOf, joinCommands } from "../src/shell";
import type { Job, Load, Overview, Setting, Standby, VolumeSummary } from "../src/types";

const fleet = {
  member: true,
  nodes: [
    { id: "n0", name: "zulu" },
    { id: "n1", name: "alpha" },
  ],
  problems: [{ id: "weak_policy", volumes: ["vm7", "vm8"] }],
  volumes: Array.from({ length: 1000 }, (_, i) => ({
    name: `vm${i}`,
    state: "available",
    owner: `n${i % 2}`,
    policy: { ack: i < 10 ? "local" : "quorum", flush: "quorum" },
    labels: { team: `t${i % 4}`, serial: `s${i}` },
    mappings: i < 900 ? [{ target: `iqn.2026-11.com.example:t${i % 100}`, host_name: `host${i % 100}` }] : [],
    lacks: i % 10 ? undefined : ["history", "mirror", i % 100 ? "schedule" : "snapshot"],
    load: i % 100 ? undefined : { read_iops: i, write_iops: 1 },
    health: { severity: i === 8 ? "critical" : i === 7 ? "notice" : "ok" },
  })),
} as unknown as Overview;

test("filters match whole values and combine", () => {
  const found = (query: string) => filterVolumes(fleet, new URLSearchParams(query)).length;
  assert.equal(found(""), 1000);
  assert.equal(found("owner=n1"), 500);
  assert.equal(found("host=host1"), 9, "host1 is not host10");
  assert.equal(found("host=Not attached"), 100);
  assert.equal(found("durability=custom"), 10);
  assert.equal(found("durability=standard"), 990);
  assert.equal(found("q=example:t99"), 9);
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

test("a volume's availability is apart from its nodes' problems", () => {
  function status(severity: string, code?: string, fields = {}) {
    const volume = {
      state: "available",
      replicas: 3,
      replicas_in_sync: 2,
      policy: { ack: "quorum", flush: "quorum" },
      health: { severity, code, title: code },
    };
    return Object.values(availability({ ...volume, ...fields } as VolumeSummary))
      .filter(Boolean)
      .join("; ");
  }
  assert.equal(status("ok", undefined, { replicas_in_sync: 3 }), "Online; ok");
  assert.equal(status("ok", undefined, { replicas: 2 }), "Online, 2 of 3 copies; notice");
  assert.equal(status("critical", "node_down"), "Online, 2 of 3 copies; warning");
  assert.equal(status("notice", "node_down"), "Online, 2 of 3 copies; notice");
  assert.equal(status("critical", "writes_lost"), "Online, 2 of 3 copies; critical; writes_lost");
  assert.equal(status("warning", "too_few_copies", { replicas: 2 }), "Online; warning; too_few_copies");
  assert.equal(status("critical", "node_down", { stale: true }), "Not reporting; critical; node_down");
  assert.equal(status("critical", "no_quorum", { state: "standby" }), "Offline; critical; no_quorum");
  assert.equal(
    status("ok", undefined, { state: "importing", object_bytes: 24 << 20 }),
    "Importing, 24 MiB uploaded",
  );
  assert.equal(
    status("notice", "import_interrupted", { state: "importing", object_bytes: 1024 }),
    "Import interrupted; notice; 1 KiB uploaded",
  );
});

test("a replacement is complete only with the new node's vote and copies", () => {
  const site = (ids: string, replicas: number, inSync: number, voters = ids) =>
    ({
      nodes: [...ids].map((id) => ({
        id,
        name: id.toUpperCase(),
        condition: "up",
        voter: voters.includes(id),
      })),
      volumes: [{ uuid: "v", replicas, replicas_in_sync: inSync }],
    }) as Overview;
  const progress = (now: Overview) => replacementProgress(site("abc", 3, 2), now, { id: "c", name: "C" });
  assert.deepEqual(progress(site("ab", 2, 2)), { joined: false, whole: 0, volumes: 1, complete: false });
  assert.deepEqual(progress(site("abd", 2, 2)), { joined: true, whole: 0, volumes: 1, complete: false });
  assert.equal(progress(site("abc", 3, 3)).complete, false, "the old node has returned");
  assert.equal(progress(site("abd", 3, 3, "ab")).complete, false);
  assert.equal(progress(site("abd", 3, 3)).complete, true);
  const reopened = replacementProgress(site("abcd", 3, 2, "abd"), site("abd", 3, 3), {
    id: "c",
    name: "D-c",
  });
  assert.equal(reopened.complete, true);
});

test("a shell takes each name in the commands of a join as one word", () => {
  const name = `it's "a" $HOME; * \\ (b)`;
  const programs = `ssh() { echo "$1"; }; isergate() { cat; printf '%s\\n' "$@"; }; systemctl() { [ "$1" = stop ] || exit 0; }\n`;
  const commands = joinCommands("me@gw 1", ["--replace", name, "--address", ""]);
  const words = execFileSync("sh", ["-c", programs + commands], { encoding: "utf8" }).split("\n");
  assert.deepEqual(words, ["me@gw 1", "init", "--join", "-", "--replace", name, "--address", "", ""]);
  assert.throws(() => joinCommands("-v", []), /invalid SSH login/);
  assert.deepEqual(["10.0.0.1:3262", "[fd00::1]:3262"].map(hostOf), ["10.0.0.1", "fd00::1"]);
});

test("a host is green only with every path", () => {
  const status = (...states: string[]) =>
    connection({
      initiator: "iqn",
      volumes: ["v"],
      sessions: states.filter((s) => s === "up").length,
      paths: states.map((state, i) => ({ node: String(i), node_name: `gw${i}`, state })),
    });
  assert.deepEqual(status("up", "up"), { tone: "ok", title: "Connected, 2 paths" });
  assert.deepEqual(status("up", "missing", "node down"), {
    tone: "warning",
    title: "1 of 3 paths",
    detail: "No session with gw1; gw2 down",
  });
  assert.equal(status("up", "node down").tone, "info");
  assert.equal(status("missing", "missing").title, "Not connected");
});

test("jobs are listed worst first, and grouped unless few of them fail", () => {
  const jobs = (name: string, state: Job["state"], n: number) =>
    Array.from({ length: n }, (_, i): Job => ({
      name,
      state,
      purpose: "",
      node: "n0",
      volume_uuid: `v${i}`,
    }));
  const all = [
    jobs("collect", "idle", 150),
    jobs("upload", "waiting", 6),
    jobs("collect", "running", 50),
    jobs("collect", "retrying", 1),
    jobs("scrub", "failing", 2),
  ].flat();
  assert.deepEqual(
    groupJobs(sortJobs(all)).map((group) => `${group.length} ${group[0].name} ${group[0].state}`),
    ["1 scrub failing", "1 scrub failing", "1 collect retrying", "6 upload waiting", "200 collect idle"],
  );
  const times = [undefined, "2026-01-01T00:00:00.5Z", "2026-01-01T00:00:00Z"];
  assert.equal(
    oldest(
      times.map((last_success) => ({ last_success }) as Job),
      "last_success",
    ),
    times[2],
  );
});

test("a failover takes a row for each kind of event, not for each volume", () => {
  const event = (second: number, type: string, volume?: string, severity = "info") => ({
    time: new Date(second * 1000).toISOString(),
    type,
    volume,
    severity,
    text: "",
    node: `n${second % 2}`,
  });
  const failover = Array.from({ length: 100 }, (_, i) => [
    event(i + 2, "taken", `v${i}`),
    event(i + 3, "met", `v${i}`),
  ]);
  const events = [
    event(0, "down"),
    event(1, "down"),
    ...failover.flat(),
    event(50, "taken", "x", "error"),
    event(500, "taken", "v0"),
  ];
  assert.deepEqual(
    bursts(events).map((b) => `${b.type} ${b.volumes.length} ${b.nodes.length}`),
    ["down 0 1", "down 0 1", "taken 1 1", "taken 100 2", "met 100 2", "taken 1 1"],
  );
});

test("a wait replaces the latency, and the hit ratio counts bytes", () => {
  const load = (read_iops: number, latency_seconds: number, hit?: number, missed?: number): Load => ({
    read_iops,
    write_iops: 0,
    read_bytes_per_second: 0,
    write_bytes_per_second: 0,
    latency_seconds,
    hit_bytes_per_second: hit,
    miss_bytes_per_second: missed,
  });
  const waiting = { ...load(0, 0.001), wait_seconds: 25 };
  assert.deepEqual([load(30, 0.001), waiting, undefined].map(latencyOf), ["1 ms", "Waiting 25 s", undefined]);
  assert.equal(hitRatio(load(40, 2, 900, 100)), 0.9);
  assert.deepEqual([0.29, 0.9996, 1].map(hitPercent), ["29%", "99.9%", "100%"]);
  assert.equal(hitRatio(load(1, 1, undefined, 100)), 0);
  assert.equal(hitRatio(load(0, 0)), undefined);
});

test("the trash stays apart from the volumes through updates", () => {
  let overview: Overview | undefined;
  function update(volumes: object[], removed?: string[]) {
    overview = applyUpdate(overview, { volumes, removed } as Overview);
    return [overview.volumes, overview.trashed].map((list) => list.map((v) => v.uuid).join());
  }
  assert.deepEqual(
    update([
      { uuid: "a", name: "a" },
      { uuid: "b", name: "b", trashed: true },
    ]),
    ["a", "b"],
  );
  assert.deepEqual(update([{ uuid: "a", name: "a", trashed: true }]), ["", "a,b"]);
  assert.deepEqual(update([{ uuid: "b", name: "b" }], ["a"]), ["b", ""]);
});

test("settings that differ, wait for a restart or were changed come first", () => {
  function kind(access: string, ...values: object[]) {
    const setting = { access, values } as Setting;
    return needsAttention(setting) ? "attention" : isChanged(setting) ? "changed" : "other";
  }
  const [one, two] = [
    { words: "1", source: "default" },
    { words: "2", source: "file" },
  ];
  assert.equal(kind("admin", one), "other");
  assert.equal(kind("admin", two), "changed");
  assert.equal(kind("admin", one, { ...one, source: "file" }), "changed");
  assert.equal(kind("admin", one, two), "attention");
  assert.equal(kind("admin", { ...one, until_restart: "2" }), "attention");
  assert.equal(kind("file", one, two), "other");
});

test("a bucket's name has its options only if another bucket has the same path", () => {
  const urls = ["s3://a/x?endpoint=http%3A%2F%2F1", "s3://a/x?endpoint=http%3A%2F%2F2", "s3://b/x?region=r"];
  assert.deepEqual(urls.map(bucketNames([...urls, ...urls])), [
    "s3://a/x?endpoint=http://1",
    "s3://a/x?endpoint=http://2",
    "s3://b/x",
  ]);
});

test("the gateway still words its refusals as the dashboard expects", () => {
  const sources = ["admin/snapshots/revert_hosts.go", "admin/hosts/transport.go", "rules/hosts.go"];
  const text = sources.map((file) => readFileSync(`../../${file}`, "utf8")).join("");
  for (const [pattern] of flagChoices) assert(pattern.test(text), `no refusal matches ${pattern}`);
});
