// Mirrors, a standby site and the history, for TestDashboardRecovery.
import { ask, inspect, page, run, see, visit } from "./browser";

async function open(site: string) {
  await page.goto("about:blank");
  await page.goto(await ask(`link ${site}`));
  await see(".frame h1");
}

const row = (card: string, text: RegExp) => see(`.card:has(h2:text-is("${card}")) tr`, text);

async function mirrors() {
  await open("active");
  await row("Mirrors", /good.*Current.*2 of 2/);
  await row("Mirrors", /lost.*Failing.*0 of 2/);
  await row("Mirrors", /restored.*Diverged.*1 of 2.*No longer updated/);
  await see(".facts", "Active; publishes");
  await inspect("recovery-overview");
  await visit("volumes/crash");
  await row("Mirrors", /good.*Current.*None/);
  await row("Mirrors", /lost.*Failing/);
  await row("Mirrors", /restored.*Diverged.*No longer updated/);
  await see(".footnote", /Mirror restored: .*taken the volume over/);
  await see(".timeline .legend", "2 snapshots");
  await inspect("recovery-volume");
  await visit("cost");
  await row("Mirrors, in USD for 30 days", /good/);
  await inspect("recovery-cost");
}

async function standby() {
  await open("standby");
  await see(".verdict", "Standby not ready");
  await see(".card .notice", "would not bring mirrors");
  await see(".notice", "cannot fence the active site");
  await see(".facts", "2 of 2 volumes, 1 target");
  await row("Standby site", /crash.*Current.*Nothing/);
  await inspect("recovery-standby");
  await visit("volumes");
  await see(".empty", "This standby serves no volumes");
}

async function gap() {
  await open("damaged");
  await visit("volumes/db");
  await see(".card .notice", /history has a gap from .* to now: .* is missing/);
  await page.locator(".track .gap").waitFor();
  await inspect("recovery-gap");
}

async function handover() {
  await open("successor");
  await see(".facts", /Has handed over.*Unknown for 1 volume/);
  await row("Standby site", /short.*Failing.*Unknown/);
  await row("Standby site", /whole.*Current.*Nothing/);
  await see(".card .notice", /Not ready: .*API tokens.*--dry-run/);
  await inspect("recovery-handover");
}

await run([mirrors, standby, gap, handover]);
