// Tells a Go test which problems the overview shows; see harness_browser_test.go.
import assert from "node:assert/strict";
import { lines, page, run } from "./browser";

async function answer() {
  for await (const line of lines) {
    if (line.startsWith("open ")) {
      await page.goto("about:blank");
      await page.goto(line.slice("open ".length));
      await page.locator(".frame h1").waitFor();
    }
    assert.equal(await page.locator("#injected").count(), 0, "text became markup");
    const codes = await page
      .locator(".problem:not(.dismissed)")
      .evaluateAll((all) => all.map((p) => p.dataset.code));
    console.log(codes.join(" "));
  }
}

await run([answer], /net::ERR_|status of/); // the test stops and restarts gateways
