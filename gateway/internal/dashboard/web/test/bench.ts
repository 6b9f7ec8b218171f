// Measures the overview's load time and the cost of an open dashboard, on one node with 1,000
// volumes. The argument is the isergate binary. The browser shares the gateway's CPUs, so the loss
// of IOPS is an upper bound.
import { execFile, spawn } from "node:child_process";
import { once } from "node:events";
import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { request } from "node:http";
import { tmpdir } from "node:os";
import { promisify } from "node:util";
import { launch } from "./browser";

const volumes = Number(process.env.VOLUMES ?? 1000);
const rounds = Number(process.env.ROUNDS ?? 6);
const target = "iqn.2026-11.io.isergate:bench";
const binary = process.argv[2] ?? "isergate";
const dir = mkdtempSync(`${tmpdir()}/isergate-`);

async function isergate(command: string) {
  const { stdout } = await promisify(execFile)(binary, [
    ...command.split(" "),
    "--output=json",
    `--api=unix:${dir}/data/api.sock`,
  ]);
  return JSON.parse(stdout);
}

async function createVolume(name: string) {
  const sent = request({ socketPath: `${dir}/data/api.sock`, method: "POST", path: "/v1/volumes" });
  const [response] = await once(sent.end(JSON.stringify({ name, size_bytes: 2 ** 30 })), "response");
  if (response.resume().statusCode !== 200) throw new Error(`cannot create ${name}: ${response.statusCode}`);
}

function report(what: string, values: number[]) {
  const sorted = [...values].sort((a, b) => a - b);
  const median = ((sorted[(values.length - 1) >> 1] ?? NaN) + (sorted[values.length >> 1] ?? NaN)) / 2;
  console.log(`${what}: median ${median.toFixed(1)} of ${values.map((v) => v.toFixed(1)).join(", ")}`);
}

writeFileSync(`${dir}/config.yaml`, "log: {level: error}\ncache: {journal: 1GiB, read_cache: 256MiB}\n");
const browser = await launch();
const gateway = spawn(
  binary,
  [
    "serve",
    `--config=${dir}/config.yaml`,
    `--data-dir=${dir}/data`,
    "--open",
    "--portal=127.0.0.1:0",
    "--dashboard=127.0.0.1:0",
  ],
  { stdio: "inherit" },
);
const exited = once(gateway, "exit");
try {
  const { portals } = await isergate("status --wait 60s");
  const bench = async (options: string): Promise<number> =>
    (await isergate(`bench iscsi://${portals[0].listen}/${target}/0 --depth 32 ${options}`)).iops;
  await isergate(`volume create bench --size 16MiB --target ${target}`);
  await bench("--rw write --bs 64KiB --time 1s");
  for (let i = 1; i < volumes; i++) await createVolume(`v${i}`);

  const page = await browser.newPage();
  await page.goto((await isergate("dashboard")).url);
  await page.waitForSelector(".verdict");
  const overview = page.url();
  const loads: number[] = [];
  const iops = { open: [] as number[], closed: [] as number[] };
  for (let round = 0; round < rounds; round++) {
    for (const state of round % 2 ? (["open", "closed"] as const) : (["closed", "open"] as const)) {
      await page.goto("about:blank");
      if (state === "open") {
        await page.goto(overview, { waitUntil: "commit" });
        const shown = await page.waitForFunction(() => document.querySelector("td a") && performance.now());
        loads.push(Number(await shown.jsonValue()));
      }
      await page.waitForTimeout(500); // keeps the navigation's CPU time out of the measurement
      iops[state].push(await bench("--rw randread --time 4s"));
    }
  }
  report("Overview usable, ms (target: 1000)", loads);
  report("IOPS, dashboard closed", iops.closed);
  report("IOPS, dashboard open", iops.open);
  report(
    "IOPS lost, % (target: 3)",
    iops.open.map((open, i) => 100 * (1 - open / (iops.closed[i] ?? NaN))),
  );
} finally {
  gateway.kill();
  await Promise.all([browser.close(), exited]);
  rmSync(dir, { recursive: true });
}
