// A slow period, found after a failover and a restart, for TestDashboardCharts.
import assert from "node:assert/strict";
import { ask, find, inspect, page, press, run, see, tab, visit } from "./browser";

async function findSlowPeriod(state: string) {
  await page.goto(await ask("link"));
  await see(".verdict");
  await visit("volumes/db");
  await tab("Performance");
  await see("tr", new RegExp(`\\d sBucket \\(\\d+%\\)${await ask("former-owner")}`));
  await page.getByRole("img", { name: /^Peak latency, peak [\d.]+ s, \d+ event/ }).waitFor();
  await inspect(`charts-${state}`);
}

async function afterFailover() {
  await findSlowPeriod("failover");
  await visit("overview");
  await find("[data-code=node_down] summary", "Runbook").press("Enter");
  await inspect("charts-overview", "phone");
}

async function afterRestart() {
  await page.goto("about:blank");
  await ask("restart");
  await findSlowPeriod("restart");
  await press("Zoom in");
  await see(".periods b");
  await see("tr", /Bucket \(/);
  await press("30 days");
  await see("[aria-pressed=true]", "30 days");
  await see("tr", /Bucket \(/);
}

async function wholeSite() {
  await visit("performance");
  await press("1 hour");
  await see("td[data-label='Slowest volume']", "db");
  await see(".facts", /Half\d+%.*Four times\d+%/);
  await inspect("charts-site");
  const box = (await page.locator(".u-over").first().boundingBox()) ?? assert.fail("no chart");
  await page.mouse.move(box.x + 50, box.y + 50);
  await page.mouse.down();
  await page.mouse.move(box.x + 300, box.y + 50, { steps: 3 });
  await page.mouse.up();
  await see(".periods b");
  await press("1 hour");
  await find("td[data-label='Slowest volume'] a", "db").press("Enter");
  await see("h1", "db");
  await see(".periods b"); // the link keeps the period
  await see("tr", /Bucket \(/);
  await visit("runbook");
  assert.doesNotMatch(await page.innerText("main"), /`|\*\*|\]\(|\|--/, "Markdown that is not rendered");
  await inspect("runbook");
}

await run([afterFailover, afterRestart, wholeSite]);
