// An administrator's daily jobs on a standalone gateway, for TestDashboardJobs.
import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { gunzipSync } from "node:zlib";
import type { Session, Snapshot, Volume } from "../src/types";
import {
  act,
  actOn,
  ask,
  choose,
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
  screenshots,
  see,
  start,
  submit,
  tab,
  unfold,
  visit,
} from "./browser";

const target = "iqn.2026-11.com.example:jobs";
const [oldSecret, newSecret] = ["old-secret-0123456", "new-secret-0123456"];
const api = async <T>(path: string) => JSON.parse(await ask(`api /v1/${path}`)) as T;
const refusals = /status of 409/;

async function download(button: string, fields = {}) {
  const [file] = await Promise.all([page.waitForEvent("download"), act(button, fields)]);
  return readFileSync(await file.path());
}

async function finalize() {
  await page.goto(await ask("proxied-link"));
  await find("[data-code=upgrade_pending] a", "Administration").press("Enter");
  await act("Finalize", { "Type finalize to confirm": "finalize" });
  await see(".badge", /^Finalized$/);
  await visit("overview");
  await gone("[data-code=upgrade_pending]");
}

async function grantAccess() {
  await ask(`isergate volume create a --size 1MiB --encrypt --target ${target}`);
  assert.equal(await ask(`log-in ${target}`), "refused");
  await see("tr", /new-host.*Not in the ACL/);
  if (screenshots) await inspect("refused");
  await actOn("new-host", "Grant access");
  assert.equal(await ask(`log-in ${target}`), "accepted");
}

async function changeVolume() {
  await visit("volumes/a");
  await tab("Manage");
  expectErrors(/status of 404/); // a poll may use the old name
  await act("Rename", { "New name": "web1" });
  await see("dd", "Master key");
  await see("h1", "web1");
  await act("Change labels", { Labels: `team=web\nnote=${markup}\nold=1` });
  await see("dd", "old=1");
  expectErrors();
  await act("Change labels", { Labels: `team=web\nnote=${markup}` });
  await gone("dd", "old=1");
  await act("Pin");
  await act("Protect");
  await tab("Summary");
  await press("Change durability");
  await unfold("More options");
  await fill({ "Recovery point in seconds": "180" });
  await submit();
  await see("dd", "3 min");
  const v = await api<Volume>("volumes/web1");
  assert.deepEqual([v.labels, v.cache?.mode, v.protected], [{ team: "web", note: markup }, "pinned", true]);

  await ask(`write-and-corrupt ${target} web1`);
  await tab("Manage");
  await press("Verify");
  await start();
  await see("dialog [role=alert]", "Missing or corrupt: 1 object");
  await close();
  await see("[data-code=bucket_damaged]");
  await press("Repair");
  await start();
  await see("dialog [role=alert]", "Rewrote 128 KiB. No known damage remains.");
  await close();
  await gone("[data-code=bucket_damaged]");

  await ask(`reserve ${target}`);
  await tab("Access");
  await see("tr", /new-host.*Holder/);
  if (screenshots) await inspect("jobs-volume");
  await act("Clear reservations", { "Type web1 to confirm": "web1" });
  await gone("td", "Holder");
}

/** Volume past has 256 written blocks at its snapshot step0, and 261 now. */
async function revertAndUndo(disk: string) {
  const loggedOut = async () => {
    while ((await api<Session[]>("sessions")).some((s) => s.target === disk)) await page.waitForTimeout(100);
  };
  const taken = new Date((await api<Snapshot>("volumes/past/snapshots/step0")).created);
  const local = new Date(taken.getTime() - taken.getTimezoneOffset() * 60_000).toISOString();
  await tab("Manage");
  await act("Protect");
  await ask(`hold ${disk}`);
  await press("Revert");
  await see("dialog p", "reaches back to");
  const slider = page.locator("dialog").getByLabel("Time in the history");
  await slider.press("Home");
  const typed = await page.locator("dialog [name=at]").inputValue();
  assert.equal(Date.parse(typed) / 1000, Number(await slider.getAttribute("min")));
  await fill({ Time: local.slice(0, 19).replace(/:00$/, "") });
  expectErrors(refusals);
  await start();
  await see("dialog [role=alert]", "in use by host");
  await inspect("revert", "phone");
  await ask("let-go");
  await loggedOut();
  await start();
  await see("dialog [role=alert]", "now has its content of");
  expectErrors();
  await close();
  assert.equal(await ask(`written-blocks ${disk}`), "256");
  await loggedOut();
  await press("Undo");
  await start();
  await see("dialog [role=alert]", "now has its content of");
  await close();
  assert.equal(await ask(`written-blocks ${disk}`), "261");
  await act("Unprotect");
}

async function serveHost() {
  const initiator = "iqn.2026-11.com.example:app";
  await visit("volumes");
  await press("Create volume");
  await fill({ Name: "data", Size: "1" });
  await choose("Host", "New host…");
  await fill({ "Host name": "app1", "Initiator name": initiator });
  await page.getByLabel("Fast").check();
  await unfold("More options");
  await fill({ Labels: "team=app" });
  await start();
  await see("dialog [role=alert]", "data is attached to app1");
  await unfold("Or paste the script");
  const script = await find("dialog pre", "iscsiadm").innerText();
  const login = [/for target in /, /auth\.username /, /auth\.password /].map(
    (key) => script.match(new RegExp(`${key.source}'?([^';\\n]+)`, "m"))?.[1] ?? assert.fail(script),
  );
  const disks = () => ask(`disks ${initiator} ${login.join(" ")}`);
  assert.equal(await disks(), "1");
  await inspect("attached");
  await close();
  await see("tr", /data.*Online.*app1.*Fast/);
  const v = await api<Volume>("volumes/data");
  assert.deepEqual([v.policy.ack, v.policy.flush, v.labels], ["memory", "local", { team: "app" }]);

  await visit("hosts");
  await actOn("app1", "Rename", { Name: "app2" });
  await see("tr", /app2.*data/);
  await act("Add host", { Name: "spare", "Initiator name": `${initiator}-spare` });
  await see("tr", /spare.*Not connected/);
  await press("IOPS");
  await see("th[aria-sort=descending]", "IOPS");
  await inspect("hosts");
  await actOn("spare", "Remove");
  await gone("td", "spare");

  await ask("isergate volume create logs --size 1MiB");
  await visit("volumes/logs");
  await see(".heading .primary", "Attach");
  await press("Attach");
  await choose("Host", "app2");
  await start();
  await see("dialog pre", /mkfs[^]*\/srv\/logs/);
  await unfold("Or paste the script");
  await see("dialog pre", /"\$1" .* '?logs/);
  await close();
  assert.equal(await disks(), "2");
  await see(".heading .primary", "Snapshot");
  await press("Attach");
  await see("dialog [role=alert]", "app2 can already write to this volume");
  await close();
  await visit("hosts");
  await press("Connect");
  await see("dialog pre", /"\$1" .* '?logs/);
  await close();
  await visit("volumes/logs");
  await press("Detach");
  await fill({ "Type logs to confirm": "logs" });
  await start();
  await see("dialog [role=alert]", "logs is detached from app2");
  await close();
  await see(".empty", "Not attached");
  assert.equal(await disks(), "1");
  await visit("overview");
  await ask("isergate volume detach data app2");
  for (const name of ["data", "logs"]) await ask(`isergate volume delete ${name} --purge`);
}

async function restoreToATime() {
  const disk = `${target}-past`;
  await ask(`isergate volume create past --size 8M --target ${disk}`);
  await visit("volumes/past");
  await tab("Protection");
  await see(".card", "History is off");
  await act("Set history", { "Hours to keep": "2" });
  await see(".facts", "reaches back to");
  await ask(`isergate acl add ${disk} iqn.2026-11.com.example:new-host`);
  for (const [i, writes] of [1, 6, 2].entries()) {
    await ask(`write ${disk} past ${writes}`);
    await page.waitForTimeout(1100); // the timeline resolves seconds
    if (i < 2) await act("Snapshot", { Name: `step${i}` });
  }
  await page.getByLabel("Time in the history").press("Home");
  await page.getByLabel("Time in the history").press("ArrowRight");
  await press("Clone at a time");
  await fill({ Name: "past-copy" });
  await start();
  await see("dialog p", "holds the state as of");
  await close();
  await see("tr", /at:.*Origin of a clone/);
  await see(".track .writes");
  await page.getByRole("img", { name: "Snapshot step1" }).waitFor();
  await inspect("history");
  assert.match((await api<Volume>("volumes/past-copy")).origin?.snapshot ?? "", /^at:/);
  await revertAndUndo(disk);
  await visit("volumes/web1");
  await ask(`isergate target delete ${disk}`);
  for (const name of ["past-copy", "past"]) await ask(`isergate volume delete ${name} --purge`);
}

async function keepSnapshots() {
  await ask("isergate snapshot schedule create web1 often --every 1s --keep 4");
  while ((await api<Snapshot[]>("volumes/web1/snapshots")).length < 4) await page.waitForTimeout(300);
  await tab("Protection");
  await find("tr", "4 latest").getByRole("button", { name: "Change" }).press("Enter");
  await fill({
    Latest: "",
    Daily: "7",
    Monthly: "12",
    "Time zone": "Europe/Berlin",
    "Days begin at": "02:30",
  });
  await choose("Take one every", "0");
  await start();
  await see("dialog [role=alert]", /delete \d existing snapshots?, such as web1@/);
  await inspect("retention");
  await page.getByLabel("Allow deleting existing snapshots").check();
  await start();
  await see("tr", /1 day.*02:30 Europe\/Berlin.*7 daily, 12 monthly/);
  await ask("isergate volume gc web1 --wait");
  await see("td[data-label=Frees]", /\d .*B/);
  await visit("cost");
  await see(".tile", /Estimate for 30 days.*USD/);
  await see("tr", "web1");
  await see("td[data-label=Job]", /^upload/);
  assert.doesNotMatch(await page.innerText("main"), /standby|%2F/);
  await see("section", /Misses by read cache size.*read cache/);
  await inspect("cost");
}

async function rotateCHAP() {
  await visit("targets");
  await page.getByLabel("Filter targets").fill(target);
  await find("section", `${target}Connect`).getByRole("button", { name: "Grant access" }).press("Enter");
  await fill({
    "Initiator name": "iqn.2026-11.com.example:new-host",
    "CHAP user": "u",
    "CHAP secret": oldSecret,
  });
  await submit();
  await act("Rotate secret", { "New CHAP secret": newSecret });
  const logins = async () => [
    await ask(`log-in ${target} ${oldSecret}`),
    await ask(`log-in ${target} ${newSecret}`),
  ];
  assert.deepEqual(await logins(), ["accepted", "accepted"]);
  await act("Finish rotation");
  assert.deepEqual(await logins(), ["refused", "accepted"]);
}

async function actOnMany() {
  for (const name of ["web2", "web10", "db1"]) await ask(`isergate volume create ${name} --size 1MiB`);
  await visit("volumes");
  await see("td", "db1");
  await page.getByLabel("Select all").check();
  await fill({ "Filter volumes": "web" });
  await see("label", "3 selected"); // a hidden volume is not acted on
  await press("Name");
  await press("Name");
  await page.reload();
  await see("th[aria-sort=descending]", "Name");
  assert.deepEqual(await page.locator("tbody .name").allInnerTexts(), ["web10", "web2", "web1"]);

  async function forAll(button: string, fields = {}, choices: Record<string, string> = {}, radio = "") {
    await page.getByLabel("Select all").check();
    await press(button);
    await fill(fields);
    for (const [label, value] of Object.entries(choices)) await choose(label, value);
    if (radio) await page.getByLabel(radio).check();
    await start();
    await see("dialog [role=status]", /^3 done$/);
    await close();
  }
  await forAll("Change durability", {}, {}, "Offsite");
  await forAll("Change labels", { "Labels to set": "tier=1", "Keys to remove": "team" });
  await forAll("Set limits", { "Maximum IOPS": "500" });
  await forAll("Snapshot", { Name: "all" });
  await forAll("Verify");
  await forAll("Deletion protection", {}, { Protection: "off" });
  const v = await api<Volume>("volumes/web1");
  assert.deepEqual(v.policy, {
    ack: "local",
    flush: "object",
    on_unmet: "block",
    recovery_point_seconds: 180,
  });
  assert.deepEqual(
    [v.labels, v.limits?.max_iops, v.protected],
    [{ note: markup, tier: "1" }, 500, undefined],
  );
  assert.equal((await api<Snapshot>("volumes/web2/snapshots/all")).name, "all");

  expectErrors(refusals);
  await page.getByLabel("Select all").check();
  await press("Delete");
  await fill({ "Type delete 3 to confirm": "delete 3" });
  await start();
  await see("dialog [role=status]", /^1 failed, 2 done$/);
  await see("dialog tr", /web1Failed.*mapped/);
  await inspect("bulk");
  await close();
  expectErrors();
  await see(".totals", "1 of 3 volumes");
  await see("label", "1 selected");
}

async function restore() {
  await find("a", "Restore").press("Enter");
  await press("List volumes");
  await page.getByLabel("Select web2").check();
  await see("label", "1 selected");
  await inspect("restore");
  await press("Restore");
  await fill({ "New name": "web2-again", "Type restore to confirm": "restore" });
  await start();
  await see("dialog [role=status]", /^1 done$/);
  await close();
  assert.equal((await api<Volume>("volumes/web2-again")).state, "available");
  await see("label", "Select all 1");
}

async function useTrash() {
  const before = (await api<Volume[]>("volumes")).length;
  await visit("volumes/db1");
  await tab("Manage");
  await press("Delete");
  await choose("Objects in the bucket", "trash");
  await fill({ "Type db1 to confirm": "db1" });
  expectErrors(/status of 404/); // a poll may overlap the deletion
  await submit();
  await see(".totals a", /^Trash: 1 entry, next purge/);
  await see(".totals", new RegExp(`^${before - 1} volumes`));
  await gone("td", "db1");
  await visit("overview");
  await see(".tile", `Volumes online${before - 1} of ${before - 1}`);
  await visit("cost");
  await see(".footnote", "Trash: 1 entry");
  await gone("td", "db1");
  await visit("volumes");
  await find(".totals a", "Trash").press("Enter");
  await find("tr", "In the trash").getByRole("link").press("Enter");
  await act("Undelete");
  await see("h1", /^db1$/);
  await see("button", "Resize");
  expectErrors();
}

async function administer() {
  await visit("administration");
  const key = await ask("add-key");
  await act("Rotate keys");
  await see("tr", new RegExp(`${key}.*first.*1 volume`));

  const passphrase = "correct horse battery";
  const config = String(
    await download("Export configuration", { Passphrase: passphrase, "Passphrase again": passphrase }),
  );
  assert.match(config, /"name": "web1"[^]*"encrypted_secrets"/);
  assert(!config.includes(newSecret));
  assert.match(String(gunzipSync(await download("Download bundle"))), /web1/);

  await press("Create token");
  await fill({ Name: "driver", "Name prefix": "k8s-", Quota: "2", "Valid for days": "30" });
  await choose("Role", "operator");
  await start();
  await see("dialog pre");
  await close();
  await see("tr", /driver.*k8s-\*Up to 2 GiB(?!.*Never)/);
  await press("Create token");
  await fill({ Name: "oncall" });
  await choose("Role", "admin");
  await start();
  const token = await find("dialog pre", "").innerText();
  await close();
  await see("tr", /oncall.*admin/);
  await inspect("administration");
  await press("Log out");
  await fill({ "API token": token });
  await press("Log in");
  expectErrors(/status of 401/);
  await actOn("oncall", "Revoke", { "Type oncall to confirm": "oncall" });
  await see(".login [role=alert]", "Your session has ended");
}

async function chooseEncryption() {
  const isEncrypted = async (name: string) => (await api<Volume>(`volumes/${name}`)).encoding?.encrypted;
  async function openForm(name: string) {
    await visit("volumes");
    await press("Create volume");
    await fill({ Name: name, Size: "0.001" });
  }
  await page.goto(await ask("proxied-link"));
  await see(".verdict");
  await ask("isergate volume create secret --size 1MiB --encrypt");
  await visit("volumes");
  await see("tr", "secret");
  await openForm("forgotten");
  await see("dialog", "This site has encrypted volumes");
  if (screenshots) await inspect("plain-volume");
  await close();

  await ask("isergate config set encryption.default=true");
  await ask("isergate volume create later --size 1MiB");
  await see("tr", "later"); // so the page knows the new default
  await openForm("usual");
  await gone("dialog", "readable in the bucket");
  await submit();
  assert.ok(await isEncrypted("usual"));
  await openForm("meant");
  await choose("Encryption", "declined");
  await see("dialog", "This site encrypts by default");
  await submit();
  assert.ok(!(await isEncrypted("meant")));
}

async function createCluster() {
  await page.goto(await ask("proxied-link"));
  await see(".verdict");
  await visit("nodes");
  expectErrors(/net::ERR_|status of (401|502|503)/); // the gateway restarts
  await act("Create cluster");
  assert.equal(await ask("await-member"), "member");
}

await run([
  finalize,
  grantAccess,
  changeVolume,
  restoreToATime,
  keepSnapshots,
  rotateCHAP,
  actOnMany,
  restore,
  serveHost,
  useTrash,
  administer,
  chooseEncryption,
  createCluster,
]);
