// The jobs, the runbook and a failing page, partly with mocked replies, for TestDashboardPages.
import assert from "node:assert/strict";
import type { Job } from "../src/types";
import {
  ask,
  expectErrors,
  fill,
  find,
  gone,
  inspect,
  markup,
  page,
  press,
  run,
  see,
  submit,
  takeLoggedErrors,
  visit,
} from "./browser";

async function logIn() {
  await page.goto(await ask("link"));
  await see(".frame h1");
}

async function runbook() {
  await visit("runbook");
  assert.doesNotMatch(
    await page.innerText("main"),
    /`|\*\*|\]\(|\|--|&\w+;/,
    "Markdown that is not rendered",
  );
  await see("td cite", "(manual: hosts/initiators.md)");
  await find("td a", "backlog").press("Enter");
  await see("main:not(:has(.card + .card)) h2", "Uploads behind");
  await inspect("runbook-entry");
}

async function runbookWithHTML() {
  const body = [
    "## Sample",
    markup,
    `Inline ${markup}, \`a < b\`, *stress* and a [link](https://example.com/).`,
    "3. third\n   - nested",
    "```sh\n## not an entry\n```",
    "| Head |\n|---|\n| `a \\| b` |",
  ].join("\n\n");
  await page.route("**/runbook.md", (route) => route.fulfill({ body }), { times: 1 });
  await visit("runbook");
  await page.reload();
  await see("h2", "Sample");
  assert.equal((await page.innerText(".prose")).split(markup).length, 3);
  assert.equal(await page.locator(".prose :is(img, a)").count(), 0);
  await see("p code", "a < b");
  await see("ol[start='3'] ul li", "nested");
  await see("pre", "## not an entry");
  await see("td code", "a | b");
  await inspect("runbook-sample");
}

async function runbookUnavailable() {
  expectErrors(/status of 502/);
  await page.route("**/runbook.md", (route) => route.fulfill({ status: 502 }), { times: 1 });
  await page.reload();
  await see("[role=alert]", "Cannot load the runbook: HTTP status 502");
  expectErrors();
}

async function pageFailsToRender() {
  await page.route("**/v1/cluster/events", (route) => route.fulfill({ json: {} }));
  await visit("events");
  await see("h1", "This page cannot be shown");
  await see("[role=alert] code", "undefined");
  await inspect("page-failure");
  await find("nav a", "Volumes").press("Enter");
  await see("td a", "db");
  assert.deepEqual(await page.locator("h1").allTextContents(), ["Volumes"]);

  await page.goBack();
  await see("h1", "This page cannot be shown");
  await page.unroute("**/v1/cluster/events");
  await press("Try again");
  await see("td", "db");
  assert.deepEqual(await page.locator("h1").allTextContents(), ["Events"]);
  takeLoggedErrors(/^TypeError: Cannot read properties of undefined/);
}

async function slowVolume() {
  await visit("volumes/db");
  await see(".diagnosis.muted", /^Idle/);
  const diagnosis = { cause: "s3", text: `Writes take 502 ms ${markup}.`, remedy: "Check the store." };
  await page.route("**/v1/volumes/db", async (route) => {
    const response = await route.fetch();
    await route.fulfill({ json: { ...(await response.json()), diagnosis } });
  });
  await see(".diagnosis.warning", `${diagnosis.text} ${diagnosis.remedy}`);
  await inspect("volume-slow");
  await page.unrouteAll({ behavior: "wait" });
}

async function discardImport() {
  await ask("interrupt-import");
  await visit("volumes");
  await find("tr", /vm.*Import interrupted.*MiB uploaded/)
    .getByRole("link")
    .press("Enter");
  await see(".heading button", "Discard import");
  await see("[data-code=import_interrupted]");
  assert.deepEqual(await page.locator(".heading button").allInnerTexts(), ["Discard import"]);
  await see("dd", "Standard");
  await inspect("import");
  expectErrors(/status of (404|409)/); // a poll may overlap the deletion
  await press("Discard import");
  await submit();
  await see(".totals", /^1 volume ·/);
  expectErrors();
}

async function jobs() {
  await find("nav a", "Jobs").press("Enter");
  await see(".empty", "No job is failing or waiting");
  assert.equal(await page.locator("h2", { hasText: "Healthy" }).count(), 0);
  await inspect("jobs");
  await press("Show \\d+ healthy jobs");
  await see("h2", /^Healthy: \d+ job/);
}

/** Twelve jobs for each of 200 volumes on three nodes. */
const manyJobs = Array.from({ length: 2400 }, (_, i): Job => ({
  name: `task-${i % 12}`,
  purpose: "checks the volume's objects in the bucket",
  node: `node-${Math.floor(i / 12) % 3}`,
  volume: `vm${Math.floor(i / 12)}`,
  volume_uuid: String(Math.floor(i / 12)),
  state: "idle",
  period_seconds: 3600,
  last_success: "2026-03-04T05:06:07Z",
}));

async function cards(...titles: [string, ...string[]]) {
  await see("h2", titles[0]);
  await gone(`.card:nth-of-type(${titles.length + 1})`);
  assert.deepEqual(await page.locator("h2").allTextContents(), titles);
}

async function jobsOfALargeSite() {
  const failing: Job = {
    name: "tombstone-expiry",
    purpose: "deletes the tombstones that purges have left in the buckets",
    node: "node-1",
    bucket: "s3://isergate-production/site?endpoint=https%3A%2F%2Fs3.example.com",
    state: "failing",
    last_success: "2026-03-04T05:00:00Z",
    failing_since: "2026-03-04T06:00:00Z",
    error: `delete volumes/0f8fad5b-d9cb-469f-a165-70867728950e/log/0000000000000001: access denied ${markup}`,
  };
  const json = { items: [...manyJobs, failing], unreachable: [{ node: "node-3", error: "timeout" }] };
  await page.route("**/v1/jobs", (route) => route.fulfill({ json }));
  await page.reload();
  await cards("Failing or waiting: 1 job");
  await press("Show 2,400 healthy jobs");
  await cards("Failing or waiting: 1 job", "Healthy: 2,400 jobs");
  await see("[role=alert]", "This list is incomplete");
  await see("tbody tr:first-child", /tombstone-expiry.*https:\/\/s3.*node-1FailingOn demandMar.*Mar/);
  await see("tbody tr:first-child", markup);
  await see("tbody tr:last-child", /task-11.*200 volumes3 nodesIdle60 min/);
  assert.equal(await page.locator("tbody tr").count(), 13);
  await inspect("jobs-large");

  await find("td a", "task-7").press("Enter");
  await see(".pager", "1–50 of 200");
  await inspect("jobs-of-one-name");
  await fill({ Filter: "VM199" });
  await cards("Healthy: 1 job");
  await find("a", "All jobs").press("Enter");
  await cards("Healthy: 12 jobs");
  await see("td a", "vm199");
  await fill({ Filter: "failing" });
  await cards("Failing or waiting: 1 job");
  await page.unroute("**/v1/jobs");
}

await run([
  logIn,
  slowVolume,
  jobs,
  jobsOfALargeSite,
  pageFailsToRender,
  runbook,
  runbookWithHTML,
  runbookUnavailable,
  discardImport,
]);
