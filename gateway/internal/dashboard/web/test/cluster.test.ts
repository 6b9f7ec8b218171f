// An operator's session with a three-node cluster, for TestDashboardInBrowser.
import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import {
  act,
  actOn,
  ask,
  choose,
  close,
  desktop,
  expectErrors,
  fill,
  find,
  gone,
  inspect,
  markup,
  page,
  phone,
  press,
  pressIn,
  run,
  screenshots,
  see,
  start,
  submit,
  tab,
  unfold,
  visit,
} from "./browser";

const target = "iqn.2026-11.com.example:databases";
const pages = {
  overview: "overview",
  volumes: "volumes",
  volume: "volumes/db01",
  nodes: "nodes",
  targets: "targets",
  connect: `targets/${target}`,
  jobs: "jobs",
  events: "events",
  audit: "audit",
};

async function tour(state: string) {
  for (const [name, route] of Object.entries(pages)) {
    await visit(route);
    await inspect(`${state}-${name}`);
  }
  await visit("overview");
}

async function provision() {
  await page.goto(await ask("isergate dashboard"));
  await see(".empty", "No volumes yet");
  assert.doesNotMatch(page.url(), /login/);
  await see(".steps li", "Step 1Create a volume");
  if (screenshots) await inspect("first-steps");
  await press("Create volume");
  await fill({ Name: "db01", Size: "200.1" });
  await inspect("create");
  await submit();
  await see("dd", /^Standard/);
  await tab("Access");
  await act("Map", { Target: target });
  await see("td", target);
  await ask(`load ${target}`);
  expectErrors(/status of 4/);
  await press("Resize");
  await fill({ "New size": "1" });
  await page.keyboard.press("Enter");
  await see("dialog [role=alert]", /shrink|grow/);
  await page.keyboard.press("Escape");
  await gone("dialog");
  expectErrors();
  await press("Resize");
  await fill({ "New size": "500" });
  await see("dialog [role=status]", "from 200 GiB (204,903 MiB) to 500 GiB");
  await start();
  await see("dialog pre", "iscsiadm -m session --rescan");
  await close();
  await tab("Summary");
  await see("dd", "500 GiB");
  await tab("Manage");
  await act("Collect garbage", {});
  await see("dd", /[1-9]\d* PUT/);
  await visit("targets");
  await act("Grant access", {
    "Initiator name": "iqn.2026-11.com.example:host2",
    "CHAP user": "host2",
    "CHAP secret": "0123456789abcdef",
  });
  await see("td", "CHAP");
  await press("Grant access");
  await fill({ "Initiator name": "iqn.2026-11.com.example:host2" });
  await page.keyboard.press("Enter");
  await see("dialog [role=alert]", "would remove CHAP");
  await press("Cancel");
  await gone("dialog");
  await find("a", "Connect").press("Enter");
  await see("pre", "iscsiadm");
  await press("ESXi");
  await see("pre", "esxcli");
  await ask("isergate volume create scratch --size 64GiB");
  await visit("audit");
  await see("tr", /@login-link.*createVolume/);
}

async function useImage() {
  const buffer = Buffer.alloc(2 ** 21, "image");
  async function show() {
    await tab("Manage");
    return { naa: await find("dd", /^6024953/).innerText(), bucket: await find("dd", /^s3:/).innerText() };
  }
  await visit("volumes");
  await press("Import image");
  await fill({ Name: "golden" });
  await page.getByLabel("Image", { exact: true }).setInputFiles({ name: "disk", mimeType: "", buffer });
  await submit();
  const original = await show();
  await visit("volumes");
  await ask("isergate volume delete golden");
  await find("a", "Restore").press("Enter");
  await fill({ "Bucket URL": original.bucket });
  await press("List volumes");
  await page.getByLabel("Select golden").check();
  await press("Restore");
  await fill({ "Type restore to confirm": "restore" });
  await choose("NAA and serial number", "new");
  await start();
  await see("dialog [role=status]", /^1 done$/);
  await close();
  await visit("volumes/golden");
  assert.notEqual((await show()).naa, original.naa);
  const [download] = await Promise.all([page.waitForEvent("download"), act("Export")]);
  assert(readFileSync(await download.path()).equals(buffer));
  await act("Set limits", { "Maximum MiB/s": "25" });
  await see("dd", "25 MiB/s");
  await tab("Access");
  await press("Map");
  await fill({ Target: target });
  await page.getByLabel("Access").selectOption("read");
  await submit();
  await see("td", "Read-only");
  await visit("overview");
  await ask(`isergate lun unmap ${target} 1`);
  await ask("isergate volume delete golden --purge");
}

async function useSnapshots() {
  await visit("volumes/db01");
  await tab("Manage");
  const bucket = await find("dd", /^s3:/).innerText();
  await act("Snapshot", { Name: "before-upgrade", Volumes: "db01, scratch" });
  await see("tr", /before-upgrade.*in a group/);
  await press("Show");
  await see("td", "Written");
  await press("Close");
  await press("Add schedule");
  await fill({ Name: "db01-hourly", Hourly: "24" });
  await inspect("schedule");
  await submit();
  await actOn("24 hourly", "Change", { Hourly: "48" });
  await see("tr", /1 hour.*48 hourly/);
  await actOn("before-upgrade", "Map", { Target: target });
  await actOn("before-upgrade", "Clone", { Name: "trial" });
  await see("h1", "trial");
  await tab("Protection");
  await see(".footnote", "clone of snapshot before-upgrade of db01");
  if (screenshots) await inspect("clone");
  await act("Flatten");
  await gone(".footnote", "clone of");
  await visit("volumes");
  await page.getByLabel("Coverage").selectOption("schedule");
  await see("td", "trial");
  await press("Add schedule");
  await fill({
    Name: "trials",
    Prefix: "tri",
    "Without labels": "temporary",
    Daily: "7",
    "Least history in hours": "2",
  });
  await inspect("selection");
  await submit();
  await actOn("7 daily", "Change", { Daily: "9" });
  await see("tr", /named tri\* without temporary \(1 now\).*9 daily, 2 hours of history/);
  await gone("td a", "trial");
  await actOn("9 daily", "Delete", {});
  await visit("volumes/scratch");
  await ask("isergate volume delete trial --purge");
  await tab("Protection");
  await find("tr", "before-upgrade").getByRole("button", { name: "Revert" }).press("Enter");
  assert.equal(await page.locator("dialog select").inputValue(), "before-upgrade");
  await start();
  await see("dialog [role=alert]", /scratch (now|already) has its content/);
  await close();
  await visit("targets");
  await see("td", "db01@before-upgrade");
  const drilled = "scratch@before-upgrade";
  await act("Recovery drill", { "Bucket URL": bucket, Snapshot: drilled });
  await actOn(drilled, "Unmap", { [`Type ${drilled} to confirm`]: drilled });
  await visit("volumes/scratch");
  await tab("Protection");
  await actOn("before-upgrade", "Delete", { "Type before-upgrade to confirm": "before-upgrade" });
  await gone("td", "before-upgrade");
  await visit("events");
  await see("tr", /scratch@before-upgrade was deleted/);
}

async function observe() {
  await ask("label db01");
  await visit("volumes/db01");
  await see(".tile", /^Latency[\d.]+ .?sMean at [1-9]/);
  assert.deepEqual(await page.locator(".heading button").allInnerTexts(), [
    "Snapshot",
    "Revert",
    "Resize",
    "Attach",
  ]);
  await tab("Manage");
  await see("dd", markup);
  await tab("Access");
  await see("td", markup); // the initiator's alias
  await tab("Performance");
  await press("Live");
  await page.getByRole("img", { name: /^IOPS, peak [1-9]/ }).waitFor();
  await see(".chart canvas");
  await inspect("volume", "phone");
  await tour("healthy");
  await see(".tile", /^Latency[\d.]+ .?sMean at [1-9]/);
  await see(".tile", /^Hit ratio[\d.]+%/);
  await see(".steps li", "DoneConnect a host");
  await press("Hide");
  await gone(".steps");
}

async function surviveFaults() {
  await ask("avoid-owner db01");
  await page.goto(await ask("isergate dashboard"));
  await see(".verdict", "The site is healthy");
  await see("tr", /db01.*Online.*Standard/);
  await ask("isergate volume set db01 --ack local --flush local");
  await act("Dismiss");
  await see("summary", "1 dismissed notice");
  await ask("kill-owner");
  await see("[data-code=node_down]", "Next step");
  await see("[data-code=writes_lost]", "db01");
  await see(".verdict", "at risk");
  await find("[data-code=writes_lost] summary", "Runbook").press("Enter");
  await see(".runbook code", "IsergateWritesLost");
  await find("[data-code=writes_lost] button", "Silence").press("Enter");
  await fill({ Reason: "planned work" });
  await submit();
  await see("[data-code=writes_lost]", "Silenced until");
  await see(".verdict", "at risk");
  await inspect("node-down");
  await actOn("planned work", "End silence");
  await gone(".badge", "Silenced until");
  await act("Acknowledge");
  await gone("[data-code=writes_lost]");
  await ask("isergate volume set db01 --ack quorum --flush quorum");
  await see(".tile", /Volumes online2 of 2.*2 with a copy missing/);
  await visit("volumes");
  await see("tr", /db01.*Online, 2 of 3 copies/);
  assert.doesNotMatch(await page.innerText("tbody"), /Node down/);
  await visit("jobs");
  await see("[role=alert]", `Unreachable nodes: ${await ask("dead-node")}`);
  await fill({ Filter: "tombstone" });
  await see("tr", /tombstone-expiry.*2 nodes/);
  await visit("overview");
  await ask("stop-s3");
  await find("[data-code=bucket_unreachable] summary", "Details").press("Enter");
  await see("[data-code=bucket_unreachable] small", markup);
  await inspect("degraded", "dark");
  await ask("start-s3");
}

async function replaceNode() {
  const dead = await ask("dead-node");
  await visit("nodes");
  await see("dt", "Down since");
  await pressIn(dead, "Replace");
  await start();
  const commands = await find("dialog pre", `--replace ${dead} --address 127.0.0.1`).innerText();
  await see("dialog li", /^Waiting.*rebuilt: 0 of 2 volumes/);
  await inspect("replace", "phone");
  await ask(`replace ${JSON.stringify(commands)}`);
  await see("dialog [role=alert]", "The replacement is complete");
  assert.equal(await ask("copies db01"), "3");
  await close();
  await see("section", new RegExp(`^${dead}Up`));
  await visit("overview");
  await see(".verdict", "The site is healthy");
  await see(".tile", "Nodes up3 of 3");
}

async function addAndRemoveNode() {
  await visit("nodes");
  await press("Add node");
  await choose("The machine is", "witness");
  await fill({ "Address of the new machine": "10.0.0.9" });
  await start();
  await see("dialog pre", "isergate init --join - --witness --address 10.0.0.9");
  await close();
  await press("Add node");
  await choose("The machine is", "running");
  await start();
  const command = await find("dialog pre", "isergate cluster join").innerText();
  await close();
  await ask(`new-node ${command}`);
  await find("section", "spare").getByRole("button", { name: "Remove" }).press("Enter");
  await fill({ "Type spare to confirm": "spare" });
  await start();
  await gone("h2", "spare");
  await visit("overview");
  await see(".tile", "Nodes up3 of 3");
}

async function moveAndMaintain() {
  await visit("volumes/db01");
  await press("Move");
  const node = await page.locator("dialog option:checked").textContent();
  assert(node && !node.includes("the owner now"));
  await submit();
  await see("tr", `${node}Owner`);
  await see(".footnote", `Kept on ${node}`);
  assert.equal(await ask("owner db01"), node);

  await visit("nodes");
  await see(".facts", /Disk[\d.]+ .iB free of.*Memory[\d.]+ .iB free of.*CPU\d+% of \d+ core/);
  await pressIn(node, "Start maintenance");
  await submit();
  await see(".maintenance [role=status]", "Safe to stop");
  assert.notEqual(await ask("owner db01"), node);
  await inspect("maintenance", "phone");
  await act("End maintenance");
  await gone(".maintenance");

  await visit("volumes/db01");
  await act("Release");
  await gone(".footnote", "Kept on");
}

async function usePhone() {
  await page.setViewportSize(phone);
  await press("Menu *\\d*");
  await find("nav a", "Volumes").press("Enter");
  await page.locator("nav").waitFor({ state: "hidden" });
  await see("h1", "Volumes");
  const row = (await find("tbody tr", "db01").boundingBox()) ?? assert.fail("no volume");
  assert(row.y < 320 && row.height < 90, JSON.stringify(row));
  await press("Filters");
  await choose("Durability", "standard");
  await see(".chosen", "Standard (2)");
  await page.setViewportSize(desktop);
}

async function maintain() {
  await visit("volumes/scratch");
  await press("Change durability");
  await page.getByLabel("Offsite").check();
  await submit();
  await see("dd", /^Offsite/);
  assert.doesNotMatch(await page.innerText("main"), /epoch|LSN|watermark|contract|destage/i);
  await tab("Manage");
  await unfold("Details");
  await see(".pipeline li", "Quorumack");
  await see(".pipeline li", "Objectflush");
  await see("dt", "Epoch");
  await press("Delete");
  await fill({ "Type scratch to confirm": "db01" });
  assert(await find("dialog button", "Delete").isDisabled());
  await fill({ "Type scratch to confirm": "scratch" });
  expectErrors(/status of (404|409|503)/); // a poll may overlap the deletion
  await submit();
  await see("h1", "Volumes");
  await gone("td", "scratch");
  expectErrors();
  await visit("nodes");
  await press("Drain");
  await see("dialog", "fewer copies");
  await find("dialog button", "Drain").press("Enter");
  await gone("dialog");
  await see(".badge", "Draining");
  await act("Undrain");
  await visit("overview");
}

async function loseConnectionAsViewer() {
  await press("Log out");
  await fill({ "API token": await ask("isergate token create oncall --role viewer") });
  await inspect("login", "dark");
  await press("Log in");
  await see(".verdict", "The site is healthy");
  for (const route of ["nodes", "hosts", "volumes/db01", "overview"]) {
    await visit(route);
    assert.deepEqual(await page.locator("main button").allInnerTexts(), [], route);
  }
  await page.getByRole("img", { name: /^IOPS, live, peak \d/ }).waitFor();
  expectErrors(/net::ERR_/);
  await ask("kill-watched");
  await see(".notice", "Stale data");
  await see(".tile", "Nodes upUnknown");
  assert.equal(await page.locator(".ok").count(), 0, "stale data is shown as healthy");
  await inspect("stale", "phone");
}

async function restartWithoutQuorum() {
  await ask("restart-alone");
  await page.goto(await ask("isergate dashboard"));
  await see("h1", "Cluster state unknown");
  await see("[data-code=no_quorum]", "127.0.0.1");
  assert.equal(await page.locator(".tile, .empty").count(), 0);
}

await run([
  provision,
  useImage,
  useSnapshots,
  observe,
  usePhone,
  surviveFaults,
  replaceNode,
  moveAndMaintain,
  maintain,
  addAndRemoveNode,
  loseConnectionAsViewer,
  restartWithoutQuorum,
]);
