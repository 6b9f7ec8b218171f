// Pages with replies that a healthy gateway does not give, for TestDashboardPages.
import assert from "node:assert/strict";
import {
  ask,
  expectErrors,
  find,
  inspect,
  markup,
  page,
  press,
  run,
  see,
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

await run([logIn, pageFailsToRender, runbook, runbookWithHTML, runbookUnavailable]);
