// Many volumes, and in a cluster a dead node and a bucket outage, for TestDashboardFleet.
import assert from "node:assert/strict";
import {
  act,
  ask,
  choose,
  close,
  expectErrors,
  fill,
  find,
  gone,
  inspect,
  page,
  press,
  run,
  see,
  start,
  submit,
  tab,
  visit,
} from "./browser";

page.setDefaultTimeout(150_000); // cost estimates need a minute of observation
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
  await see(".tile", `Volumes online${all} of ${all}`);
  await page.locator("main tbody .name").nth(4).waitFor();
  await tour("healthy", "overview");
  await visit("volumes");
  await press("IOPS");
  await see("th[aria-sort=descending]", "IOPS");
  await see("tbody tr:nth-child(-n+5)", "vm-001"); // by name it is on a later page
  await inspect(`${total}-healthy-volumes`);
}

async function stayBounded() {
  const elements = () => page.locator("*").count();
  await press("Next");
  await see(".pager", `51–100 of ${all}`);
  assert.equal((await names()).length, 50);
  assert((await elements()) < 2500, `${await elements()} elements`);

  let requests = 0;
  page.on("request", () => requests++);
  await page.reload();
  await see(".pager", `1–50 of ${all}`);
  assert(requests < 10, `${requests} requests`);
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
  await visit("cost");
  await see(".pager", `of ${all}`);
  await see("main", "Advice on rates needs an hour");
  await inspect(`${total}-cost`);
  await tour("healthy", "targets");
}

async function protectSome() {
  await visit("overview");
  await find(".facts > div", "On a schedule")
    .getByRole("link", { name: `${all} without` })
    .press("Enter");
  await act("Add schedule", {
    Name: "databases",
    Prefix: "postgres",
    Daily: "7",
    "Least history in hours": "24",
  });
  await see(".totals", `${total * 0.8} of ${all} volumes`);
  await choose("Coverage", "none");
  await see(".totals", `${total * 0.8} of ${all} volumes`);
  await see("td[data-label=Lacks]", "snapshot, history, mirror, schedule");
  await inspect(`${total}-unprotected`);
  await visit("volumes/postgres-000");
  for (const name of ["Summary", "Manage", "Performance", "Access", "Protection"]) {
    await tab(name);
    await inspect(`${total}-tab-${name.toLowerCase()}`);
  }
  await see("tr", "each volume named postgres*");
  await tour("healthy", "recovery");
}

async function surviveFaults() {
  await visit("overview");
  await ask("kill-node");
  await see("[data-code=node_down]", "gw3");
  await see(".tile", `Volumes online${all} of ${all}`);
  await visit("volumes");
  await see("td", "Online, 2 of 3 copies");
  await tour("node-down", "overview", "nodes", "volumes", "volumes/vm-001", "hosts", "jobs", "events");
  await visit("overview");
  await ask("stop-s3");
  await see("[data-code=bucket_unreachable]");
  await see(".card > header", "BucketUnreachable");
  assert((await page.locator(".problem").count()) < 8, "one cause is one problem");
  await tour("outage", "overview", "jobs", "volumes/vm-001", "volumes");
  await visit("overview");
  await find("[data-code=node_down] button", "Silence").press("Enter");
  await fill({ Reason: "Replacing the power supply" });
  await submit();
  await see("[data-code=node_down]", "Silenced until");
  await find("[data-code=bucket_unreachable] summary", "Runbook").press("Enter");
  await inspect(`${total}-silenced`);
  await find("[data-code=bucket_unreachable] a", /and \d+ more/).click();
  await see(".chosen", "Bucket unreachable");
}

async function replaceDeadNode() {
  await ask("start-s3");
  await visit("nodes");
  await find("section", "gw3").getByRole("button", { name: "Remove" }).press("Enter");
  await fill({ "Type gw3 to confirm": "gw3" });
  await inspect("remove-node");
  await start();
  await gone("h2", "gw3");
  await press("Add node");
  await choose("The machine is", "running");
  await start();
  const command = await find("dialog pre", "isergate cluster join").innerText();
  await inspect("add-node");
  await close();
  await visit("overview");
  await see("[data-code=too_few_copies]");

  const home = page.url();
  await page.goto(await ask("new-node"));
  await see("h2", "First steps");
  await inspect("empty-site");
  await visit("nodes");
  expectErrors(/net::ERR_|status of 401/); // the new node restarts
  await act("Join cluster", { "Join token": command });
  await page.goto(home);
  await see(".tile", "Nodes up3 of 3");
}

await run([
  findTheBusiest,
  stayBounded,
  labelAll,
  ...(total < 1000 ? [protectSome, surviveFaults, replaceDeadNode] : []),
]);
