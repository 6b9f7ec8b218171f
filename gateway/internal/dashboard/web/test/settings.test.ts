// The Settings page on three nodes, for TestDashboardSettings.
import assert from "node:assert/strict";
import {
  ask,
  close,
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
  start,
  visit,
} from "./browser";

const row = (key: string) => page.locator("tr", { has: page.getByText(key, { exact: true }) });

async function change(key: string, value: string) {
  await fill({ Filter: key });
  await row(key).getByRole("button").press("Enter");
  await fill({ Value: value });
  await start();
}

async function changePrice() {
  await page.goto(await ask("isergate dashboard"));
  await see(".frame h1");
  await visit("settings");
  await see("tr", /deletion_delay.*7 days.*Site/);
  assert.deepEqual(await page.locator("h2").allTextContents(), ["Changed"]);
  assert.equal(await row("cost.egress_per_gib").count(), 0);
  await inspect("settings-changed");
  await press("Show \\d+ other settings");
  await see("h2", "Prices");
  await press("Hide \\d+ other settings");
  expectErrors(/400/);
  await change("cost.egress_per_gib", markup);
  await see("dialog", "is not a number");
  await inspect("settings-refused");
  expectErrors();
  await fill({ Value: "0.01" });
  await start();
  await see("dialog", "0.01 USD per GiB downloaded");
  await close();
  assert.match(await ask("isergate config show cost.egress_per_gib"), /site +all +0\.01 USD/);
}

async function changeWithRestart() {
  await change("cache.read_cache", "300MiB");
  await see("dialog", "until a restart of gw1, gw2, gw3");
  await close();
  await fill({ Filter: "" });
  await see(".card:first-of-type", /^Needs a restart.*Restart needed/);
  await inspect("settings");
  await visit("overview");
  await find("[data-code=restart_pending] a", "Settings").press("Enter");
  await change("cache.read_cache", "");
  await see("dialog small", /^Node's file/);
  await close();
  await gone("tr", "Restart needed");
}

async function guardedSetting() {
  await fill({ Filter: "" });
  await row("webhook.url").waitFor();
  assert.doesNotMatch(await page.innerText("main"), /secret-path/);
  await row("deletion_delay").getByRole("button").press("Enter");
  await see("dialog", "isergate config set deletion_delay=7d");
  await inspect("settings-command");
  await close();
}

await run([changePrice, changeWithRestart, guardedSetting]);
