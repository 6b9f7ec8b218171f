// What the browser scripts share. A Go test in cmd/isergate/internal/e2e starts each of them, and
// carries out its requests. ISERGATE_SCREENSHOTS=DIR also saves and checks every page in every look.
import assert from "node:assert/strict";
import { execSync } from "node:child_process";
import { createInterface } from "node:readline";
import axeCore from "axe-core";
import { chromium, type Request } from "playwright-core";

declare const axe: typeof axeCore;

export const markup = process.argv[2] ?? assert.fail("run this through its Go test");
export const screenshots = process.env.ISERGATE_SCREENSHOTS;
const looks = (process.env.ISERGATE_LOOKS ?? "phone,dark,light").split(",");

export const lines = createInterface(process.stdin)[Symbol.asyncIterator]();

export async function ask(request: string): Promise<string> {
  console.log(request);
  const reply = await lines.next();
  assert(!reply.done, "the Go test has ended");
  return reply.value;
}

// The Chromium in PATH, confined to loopback.
const browser = await chromium.launch({
  executablePath: execSync("command -v chromium", { encoding: "utf8" }).trim(),
  args: [
    "--disable-gpu",
    "--disable-quic",
    "--no-first-run",
    "--disable-background-networking",
    "--disable-component-update",
    "--disable-sync",
    "--no-proxy-server",
    "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1",
  ],
});
export const desktop = { width: 1360, height: 860 };
export const phone = { width: 390, height: 800 };
export const page = await browser.newPage({ viewport: desktop });
const findings: string[] = [];
let expectedError: RegExp | undefined;
/** Requests that begin or end from now on may fail with an error that matches. */
export const expectErrors = (pattern?: RegExp) => (expectedError = pattern);
page.setDefaultTimeout(90_000);
page.on("pageerror", (error) => findings.push(String(error)));
page.on("console", (m) => {
  if (m.type() === "error" && !m.text().startsWith("Failed to load resource")) findings.push(m.text());
});

// A poll or stream can overlap any deletion, logout or restart, at a time that no script controls.
const overlap = /status of (401|404|502|503)|net::ERR_/;
const served = new Set<string>();
const expectedAtStart = new WeakMap<Request, RegExp | undefined>();
const nameOf = (request: Request) => `${request.method()} ${request.url()}`;

function requestFailed(request: Request, error: string) {
  const isPoll = request.method() === "GET" && served.has(nameOf(request));
  const excuses = [/ERR_ABORTED/, expectedAtStart.get(request), expectedError, isPoll ? overlap : undefined];
  if (!excuses.some((pattern) => pattern?.test(error))) findings.push(`${nameOf(request)}: ${error}`);
}
page.on("request", (request) => expectedAtStart.set(request, expectedError));
page.on("requestfailed", (request) => requestFailed(request, request.failure()?.errorText ?? ""));
page.on("response", (response) => {
  if (response.status() < 400) served.add(nameOf(response.request()));
  else requestFailed(response.request(), `status of ${response.status()}`);
});

/** Requires that the page has logged an error that matches, which is then no failure. */
export function takeLoggedErrors(pattern: RegExp) {
  const others = findings.filter((finding) => !pattern.test(finding));
  assert(others.length < findings.length, `no logged error matches ${pattern}`);
  findings.splice(0, Infinity, ...others);
}

export const find = (selector: string, hasText: string | RegExp) =>
  page.locator(selector, { hasText }).first();
export const see = (selector: string, text: string | RegExp = "") => find(selector, text).waitFor();
export const gone = (selector: string, text = "") => find(selector, text).waitFor({ state: "detached" });
export const press = (name: string) => find("button", new RegExp(`^${name}$`)).press("Enter");

export async function visit(route: string) {
  await page.evaluate((r) => {
    location.hash = `/${r}`;
  }, route);
  await page.waitForFunction(
    (title) => document.title.toLowerCase().startsWith(title),
    route.replace(/.*\//, ""),
  );
  await gone(".loading");
}

/** Opens a tab of the volume page. */
export async function tab(name: string) {
  await find(".tabs a", name).press("Enter");
  await see(".tabs [aria-current=page]", name);
  await gone(".loading");
}

export const unfold = (summary: string) => find(".details > summary", summary).press("Enter");

/** Presses a button of the card with that title. */
export const pressIn = (card: string, name: string) =>
  page
    .locator("section", { has: page.getByRole("heading", { name: card, exact: true }) })
    .getByRole("button", { name, exact: true })
    .press("Enter");

/** A field of the open dialog, or else of the page. */
const field = (label: string) =>
  page.locator("dialog, body:not(:has(dialog))").getByLabel(label, { exact: true });

export async function fill(fields: Record<string, string>) {
  for (const [label, value] of Object.entries(fields)) await field(label).fill(value);
}

export const choose = (label: string, value: string) => field(label).selectOption(value);

/** Submits the open dialog. */
export const start = () => page.locator("dialog button").last().press("Enter");

export async function close() {
  await find("dialog button", /^(Close|Cancel)$/).press("Enter");
  await gone("dialog");
}

/** Submits the open dialog, which must close without an error. */
export async function submit() {
  await start();
  await gone("dialog:not(:has(.critical[role=alert]))");
  assert.deepEqual(await page.locator("dialog [role=alert]").allTextContents(), []);
}

export async function act(button: string, fields: Record<string, string> = {}) {
  await press(button);
  await fill(fields);
  await submit();
}

/** Checks accessibility, overflow, broken words and markup injection. */
export async function inspect(name: string, usualLook = "light") {
  if (!(await page.evaluate(() => "axe" in window))) await page.evaluate(axeCore.source);
  for (const look of screenshots ? looks : [usualLook]) {
    await page.emulateMedia({ colorScheme: look === "dark" ? "dark" : "light" });
    await page.setViewportSize(look === "phone" ? phone : desktop);
    const found = await page.evaluate(async () => {
      const { violations } = await axe.run({ resultTypes: ["violations"], preload: false });
      const list = violations
        .filter((v) => v.impact === "serious" || v.impact === "critical")
        .map((v) => `${v.id}: ${v.nodes[0]?.html} ${v.nodes[0]?.failureSummary}`);
      if (document.documentElement.scrollWidth > innerWidth) list.push("horizontal overflow");
      if (
        [...document.querySelectorAll(".problem > div")].some((e) => e.clientWidth > 0 && e.clientWidth < 100)
      )
        list.push("a problem's text is squeezed");
      const texts = document.createTreeWalker(document.body, NodeFilter.SHOW_TEXT);
      const range = document.createRange();
      for (let text; (text = texts.nextNode());)
        for (const word of text.textContent?.matchAll(/(?<!\S)[A-Za-z]{2,14}(?=[.,:]?(\s|$))/g) ?? []) {
          range.setStart(text, word.index);
          range.setEnd(text, word.index + word[0].length);
          const lines = new Set([...range.getClientRects()].filter((r) => r.width > 0).map((r) => r.top));
          if (lines.size > 1 && text.parentElement?.checkVisibility())
            list.push(`"${word[0]}" breaks across lines`);
        }
      if (document.getElementById("injected")) list.push("text became markup");
      return list;
    });
    findings.push(...found.map((f) => `${name}, ${look}: ${f}`));
    if (screenshots) await page.evaluate(() => scrollTo(0, 0));
    if (screenshots)
      await page.screenshot({
        path: `${screenshots}/${name}-${look}.png`,
        fullPage: !(await page.locator("dialog").count()),
      });
  }
  await page.setViewportSize(desktop);
}

export async function actOn(row: string, button: string, fields: Record<string, string> = {}) {
  await find("tr", row).getByRole("button", { name: button, exact: true }).press("Enter");
  await fill(fields);
  await submit();
}

/** Runs the steps in order and exits. Console errors, failed requests and the findings of inspect are failures. */
export async function run(steps: (() => Promise<void>)[], errors?: RegExp) {
  expectErrors(errors);
  try {
    for (const step of steps) await step();
    assert.deepEqual(findings, []);
  } catch (error) {
    console.error(JSON.stringify(findings), error, (await page.innerText("body")).slice(0, 6000));
    process.exitCode = 1;
  }
  await browser.close();
  process.exit();
}
