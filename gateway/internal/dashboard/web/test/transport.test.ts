// A host's transport, for TestDashboardTransport. The host db1 has a disk, and is logged in over TCP.
import assert from "node:assert/strict";
import {
  actOn,
  ask,
  choose,
  close,
  fill,
  find,
  inspect,
  page,
  press,
  run,
  see,
  submit,
  visit,
} from "./browser";

async function setTransport(name: string) {
  await find("tr", "db1").getByRole("button", { name: "Change" }).press("Enter");
  await page.getByRole("radio", { name }).check();
  await submit();
}

async function reportWrongPath() {
  await page.goto(await ask("link"));
  await see("main", "Recent events"); // the login ends by opening the overview
  await visit("hosts");
  await see("tr", /db1.*Connected, 1 path.*TCPNot set/);
  await setTransport("iSER");
  await see("tr", /db1.*1 of 1 path.*TCP instead of iSER with .*iSER/);
  await inspect("wrong-transport");
}

async function showCommands() {
  await press("Connect");
  assert.equal(await page.locator("dialog option[value=linux-iser]").count(), 0);
  await choose("Kind of host", "qemu");
  await see("dialog [role=alert]", "these commands use TCP");
  await close();
}

async function keepTransport() {
  await setTransport("TCP");
  await actOn("db1", "Rename", { Name: "db2" });
  await see("tr", /db2QEMU without libvirt.*Connected, 1 pathTCP(?!Not set)/);
  await press("Add host");
  await fill({ Name: "spare", "Initiator name": "iqn.2026-11.com.example:spare" });
  await page.getByRole("radio", { name: "iSER" }).check();
  await submit();
  await see("tr", /spare.*Not connectediSER/);
}

await run([reportWrongPath, showCommands, keepTransport]);
