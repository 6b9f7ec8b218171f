// The steps for hosts, for TestDashboardSteps. Each dialog must show what the API returns.
import assert from "node:assert/strict";
import type { Host, HostStep, Volume } from "../src/types";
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
  pressIn,
  run,
  see,
  start,
  submit,
  visit,
} from "./browser";

const api = async <T>(path: string) => JSON.parse(await ask(`api /v1/${path}`)) as T;
const hostNamed = async (name: string) => (await api<Host[]>("hosts")).find((h) => h.name === name);
const transport = (name: string) => page.getByRole("radio", { name: new RegExp(`^${name}`) });
const initiator = "iqn.2026-11.com.example:kvm";

async function expectSteps(heading: string, volume: string, change: string) {
  await see("dialog h3", heading);
  const steps = await api<HostStep[]>(`volumes/${volume}/steps?change=${change}&host=kvm1`);
  const shown = await page.locator("dialog li > p, dialog li > .commands pre").allTextContents();
  assert.deepEqual(
    shown,
    steps.flatMap((s) => [s.text, s.commands, s.xml].filter(Boolean)),
  );
}

async function describeNewDisk(volume: string, host: string, initiator: string) {
  await press("Create volume");
  await fill({ Name: volume, Size: "512" });
  await choose("Unit", "MiB");
  await choose("Host", "New host…");
  await fill({ "Host name": host, "Initiator name": initiator });
}

async function firstDisk() {
  await page.goto(await ask("link"));
  await see("h2", "First steps");
  await describeNewDisk("web", "kvm1", `${initiator}-typo`);
  await fill({ Name: "no good" });
  await start();
  await see("dialog [role=alert]", /name/);
  await fill({ Name: "web", "Initiator name": `InitiatorName=${initiator}` }); // the failure has left no host
  const options = await page.locator("dialog [name=kind] option").all();
  const kinds = await Promise.all(options.map((option) => option.getAttribute("value")));
  assert.equal(kinds.join(" "), await ask("kinds"));
  await transport("iSER").check();
  await choose("Kind of host", "qemu");
  await gone("dialog .choice label", "iSER");
  assert(await transport("TCP").isChecked());
  await choose("Kind of host", "libvirt-multipath");
  await transport("iSER").check();
  await start();
  await expectSteps("To use the disk", "web", "create");
  await see("dialog pre", /<disk [^]*dm-uuid-mpath-3/);
  assert.doesNotMatch((await page.textContent("dialog")) ?? "", /iscsiadm/);
  await inspect("hypervisor", "phone");
  await find("dialog summary", "Or paste the script on kvm1").press("Enter");
  await see("dialog details pre", /^transport='?iser/m);
  await inspect("hypervisor-script");
  await close();
  const host = await hostNamed("kvm1");
  assert.deepEqual([host?.kind, host?.transport], ["libvirt-multipath", "iser"]);
}

async function resize() {
  await visit("volumes/web");
  await act("Snapshot", { Name: "good" });
  await press("Resize");
  await fill({ "New size": "768" });
  await see("dialog [role=status]", /from 512 MiB to 768 MiB\. A resize cannot be undone/);
  await choose("Unit", "GiB");
  await see("dialog [role=status]", "from 512 MiB to 768 GiB");
  await see("dialog label:has(:invalid)", "Make it 1,536 times as large");
  await start(); // the browser holds it back
  await inspect("resize", "phone");
  await choose("Unit", "MiB");
  await start();
  await expectSteps("To use the new space", "web", "resize");
  await close();
  assert.equal((await api<Volume>("volumes/web")).size_bytes, 768 << 20);
}

async function revertWhileLoggedIn() {
  await ask("log-in web kvm1");
  await press("Revert");
  await choose("Return to", "good");
  await expectSteps("First release the disk", "web", "release");
  await find("dialog label:has(:invalid)", "The disk is released").check();
  await inspect("hypervisor-revert", "phone");
  await start();
  await expectSteps("To use the disk again", "web", "revert");
  await close();
}

async function cloneAndDetach() {
  await press("Clone");
  await fill({ Name: "web2" });
  await choose("Host", "kvm1");
  await start();
  await expectSteps("To use the disk", "web2", "clone");
  await find("dialog a", "web2").press("Enter");
  await see("h1", "web2");
  await pressIn("Hosts", "Connect");
  await expectSteps("To use the disk", "web2", "attach");
  await close();
  await press("Detach");
  await expectSteps("First release the disk", "web2", "release");
  await fill({ "Type web2 to confirm": "web2" });
  await start();
  await see(".empty", "Not attached"); // the dialog outlives its row
  await expectSteps("To clean up", "web2", "detach");
  await inspect("detached");
  await close();
}

async function changeKind() {
  await visit("hosts");
  await see("tr", /kvm1libvirt with multipath.*iSER0/);
  await inspect("host-kinds");
  await press("Change");
  await choose("Kind of host", "libvirt");
  await inspect("change-host");
  await submit();
  await see("tr", /kvm1libvirt with QEMU's initiator.*TCP0/);
  await press("Add host");
  await fill({ Name: "kvm2", "Initiator name": initiator });
  expectErrors(/status of 409/);
  await start();
  await see("dialog [role=alert]", /belongs to host kvm1(?!.*--)/);
  expectErrors();
  await close();
}

/** A site at format level 8 has transports, but neither kinds nor released reverts. */
async function beforeFinalizing() {
  await page.goto(await ask("upgraded-link"));
  await see("main", "Recent events");
  await describeNewDisk("fresh", "db9", `${initiator}9`);
  await transport("iSER").check();
  assert.equal(await page.getByLabel("Kind of host").count(), 0);
  await start();
  await see("dialog pre", /mkfs\.ext4[^]*_netdev/);
  await close();
  assert.equal((await hostNamed("db9"))?.transport, "iser");
  await visit("volumes/db");
  await press("Revert");
  await choose("Return to", "monday");
  await see("dialog p", "refuses the revert while a host uses the disk");
  await start();
  await expectSteps("To use the disk again", "db", "revert");
}

await run(
  [firstDisk, resize, revertWhileLoggedIn, cloneAndDetach, changeKind, beforeFinalizing],
  /status of 400/,
);
