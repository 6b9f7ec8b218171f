// A new user's first disk on a kernel iSER host, for TestLinuxDashboard. The only commands that do not
// come from the dashboard are those that use the file system.
import assert from "node:assert/strict";
import {
  act,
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
  start,
  unfold,
  visit,
} from "./browser";

const shell = async (place: string, commands: string) =>
  JSON.parse(await ask(`shell ${JSON.stringify({ place, commands })}`)) as string;
const onHost = async (commands: string) => (await shell("On db1", commands)).trim();
const fileSystemMiB = async () => Number(await onHost("df -m --output=size /srv/db | tail -1"));

/** Copies each block of commands below the heading, and runs it where the dialog says. */
async function follow(heading: string, blocks = "li > .commands") {
  await see("dialog h3", heading);
  for (const block of await page.locator("dialog").locator(blocks).all()) {
    await block.getByRole("button", { name: "Copy" }).click();
    await block.getByRole("button", { name: "Copied" }).waitFor();
    const commands = await page.evaluate(() => navigator.clipboard.readText());
    assert.equal(commands, await block.locator("pre").innerText());
    await shell(await block.locator("small").innerText(), commands);
  }
}

async function firstDisk() {
  await page.context().grantPermissions(["clipboard-read", "clipboard-write"]);
  await page.goto(await ask("link"));
  await see(".steps li", /Save the master key.*master\.key/);
  await inspect("host-first-steps");
  await press("Create volume");
  await fill({ Name: "db", Size: "512" });
  await choose("Unit", "MiB");
  await choose("Host", "New host…");
  await fill({ "Host name": "db1", "Initiator name": await ask("initiator") });
  await page.getByRole("radio", { name: /^iSER/ }).check();
  await inspect("host-create");
  await start();
  await follow("To use the disk");
  await inspect("host-created");
  await close();
  await onHost("echo first >/srv/db/file; sync");
  await press("I have saved it");
  await see(".steps li", "DoneSave the master key");
  await visit("hosts");
  await see("tr", /db1Linux with multipath.*Connected, 1 pathiSER/);
  await visit("volumes/db");
  await press("Connect");
  await see("dialog li", "The disk then is /dev/"); // it has data, so nothing formats it
  await close();
  await act("Snapshot", { Name: "good" });
}

async function grow() {
  assert((await fileSystemMiB()) <= 512);
  await press("Resize");
  await fill({ "New size": "768" });
  await see("dialog [role=status]", "grows from 512 MiB to 768 MiB");
  await start();
  await follow("To use the new space");
  await inspect("host-resized");
  await close();
  assert((await fileSystemMiB()) > 640);
}

async function revert() {
  await onHost("echo second >/srv/db/file; sync");
  await press("Revert");
  await choose("Return to", "good");
  await follow("First release the disk");
  await page.getByLabel("The disk is released").check();
  await inspect("host-revert");
  await start();
  await follow("To use the disk again");
  await inspect("host-reverted");
  assert.equal(await onHost("cat /srv/db/file"), "first");
}

/** It begins in the dialog of the revert, and pastes the folded script instead of using ssh. */
async function undo() {
  await find("dialog button", "Undo").press("Enter");
  await see("dialog h2", "Undo the revert of db");
  await page.getByLabel("The disk is released").check();
  await follow("First release the disk");
  await start();
  await unfold("Or paste the script on db1");
  await see("dialog details pre");
  await follow("To use the disk again", "details .commands, li:not(:has(details)) > .commands");
  await close();
  assert.equal(await onHost("cat /srv/db/file"), "second");
  assert((await fileSystemMiB()) > 640);
}

await run([firstDisk, grow, revert, undo]);
