// Many volumes, and in a cluster a dead node and a bucket outage, for TestDashboardFleet.
import assert from "node:assert/strict";
import { ask, choose, close, fill, find, inspect, page, press, run, see, start, visit } from "./browser";

const total = Number(await ask("volumes"));
const all = total.toLocaleString("en");
const names = () => page.locator("main tbody .name").allInnerTexts();

async function tour(state: string, ...routes: string[]) {
  for (const route of routes) {
    await visit(route);
    await inspect(`${total}-${state}-${route.replace(/\/.*/, "-detail")}`);
  }
}

async function findTheBusiest() {
  await page.goto(await ask("isergate dashboard"));
  await see(".tile", `Contracts met${all} of ${all}`);
  await see("tr", "archive-004");
  assert.equal((await names()).length, 5);
  await tour("healthy", "overview", "cost", "targets");
  await visit("volumes");
  await press("IOPS");
  await see("th[aria-sort=descending]", "IOPS");
  assert.deepEqual((await names()).slice(0, 5).sort(), [
    "archive-004",
    "build-cache-002",
    "mail-003",
    "postgres-000",
    "vm-001",
  ]);
  await inspect(`${total}-healthy-volumes`);
}

async function stayBounded() {
  const elements = () => page.locator("*").count();
  await press("Next");
  await see(".pager", `51–100 of ${all}`);
  assert.equal((await names()).length, 50);
  assert((await elements()) < 2500, `${await elements()} elements`);

  const session = await page.context().newCDPSession(page);
  await session.send("Network.enable");
  const chunks: number[] = [];
  await page.reload();
  await see(".pager", `1–50 of ${all}`);
  await new Promise<void>((done) =>
    session.on("Network.dataReceived", (e) => chunks.push(e.encodedDataLength) === 6 && done()),
  );
  await session.detach();
  console.error(`${all} volumes: ${await elements()} elements; bytes received: ${chunks.join(", ")}`);
  assert(Math.max(...chunks.slice(2)) < 10_000, "updates repeat idle volumes");
}

async function labelAll() {
  await choose("Label", "team=web");
  await see(".totals", `${total / 4} of ${all} volumes`);
  await press("Reset");
  await page.getByLabel("Select all").check();
  await press("Change labels");
  await fill({ "Labels to set": "backup=nightly" });
  await start();
  await see("dialog [role=status]", new RegExp(`^${all} done$`));
  await inspect(`${total}-bulk`);
  await close();
  await choose("Label", "backup=nightly");
  await see(".chosen", `backup=nightly (${all})`);
}

async function surviveFaults() {
  if (total !== 200) return;
  await visit("overview");
  await ask("kill-node");
  await see("[data-code=node_down]", "gw3");
  await see(".tile", `Contracts met${all} of ${all}`);
  await tour("node-down", "overview", "nodes", "events");
  await visit("overview");
  await ask("stop-s3");
  await see("[data-code=bucket_unreachable]");
  assert((await page.locator(".problem").count()) < 8, "one cause is one problem");
  await tour("outage", "overview", "volumes/vm-001", "volumes");
  await visit("overview");
  await find("[data-code=bucket_unreachable] a", /and \d+ more/).click();
  await see(".chosen", "Bucket unreachable");
}

await run([findTheBusiest, stayBounded, labelAll, surviveFaults]);
