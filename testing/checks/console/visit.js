// A user's browser tab. It counts clicks, and collects everything that a page must not do.

import assert from "node:assert/strict";
import { fileURLToPath } from "node:url";
import axe from "axe-core";
import { DEADLINE_MS } from "./cluster.js";

const SOURCE = new URL("../../../broker/http/src/console/", import.meta.url);
export const WIDE = { width: 1440, height: 900 };
export const NARROW = { width: 390, height: 844 };

/** Runs in the page before its own scripts. */
function observe() {
  window.clicks = 0;
  // A key that activates a button also causes a click event, with the detail 0.
  // If the page moves under the pointer, Playwright stops its click at the window and repeats it.
  document.addEventListener("click", (event) => { window.clicks += Math.min(event.detail, 1); }, true);
  addEventListener("securitypolicyviolation", (event) => window.fault(`CSP: ${event.violatedDirective}`));
}

/** Answers with a file of the working tree, and with the broker's own headers. */
async function fromSource(route) {
  const { origin, pathname } = new URL(route.request().url());
  const path = fileURLToPath(new URL(pathname.replace(/^\/(console\/)?/, "") || "index.html", SOURCE));
  const policy = pathname === "/" ? (await route.fetch({ url: origin })).headers()["content-security-policy"] : "";
  await route.fulfill({ path, headers: { "content-security-policy": policy } });
}

export class Visit {
  faults = [];

  static async begin(browser, url, { source }) {
    // The zone is not UTC, so that a time in the wrong zone finds the wrong record.
    const context = await browser.newContext({ viewport: WIDE, ignoreHTTPSErrors: true, timezoneId: "Asia/Kolkata" });
    const visit = Object.assign(new Visit(), { url, page: await context.newPage() });
    const { page, faults } = visit;
    page.setDefaultTimeout(DEADLINE_MS);
    page.on("pageerror", (error) => faults.push(error.stack));
    page.on("dialog", (dialog) => faults.push(`a script has opened ${dialog.type()}`) && dialog.dismiss());
    page.on("request", (one) => new URL(one.url()).origin !== url && faults.push(`a request to ${one.url()}`));
    // Without one of its modules, the console stays blank.
    page.on("requestfailed", (one) => {
      if (one.resourceType() === "script") console.log(`${one.url()} did not load: ${one.failure().errorText}`);
    });
    await page.exposeFunction("fault", (text) => faults.push(text));
    await page.addInitScript(observe);
    if (source) await page.route(({ pathname }) => /^\/($|console)/.test(pathname), fromSource);
    return visit;
  }

  /** Waits until nothing on the page is loading. */
  async settled() {
    await this.page.locator("h1").waitFor();
    await this.page.locator('[aria-busy="true"]').first().waitFor({ state: "detached" });
  }

  async open(hash) {
    await this.page.goto(`${this.url}/#/${hash}`);
    // The page is drawn by the event `hashchange`, which comes before the next frame.
    await this.page.evaluate(() => new Promise(requestAnimationFrame));
    await this.settled();
  }

  async logIn(user, password) {
    await this.page.getByLabel("User", { exact: true }).fill(user);
    await this.page.getByLabel("Password").fill(password);
    await this.page.keyboard.press("Enter");
  }

  /** Returns the link or button with this name, in the open dialog if there is one. */
  control(name) {
    const scope = this.page.locator("dialog[open], body:not(:has(dialog[open]))");
    const options = { name, exact: true };
    return scope.getByRole("link", options).or(scope.getByRole("button", options)).first();
  }

  click(name) {
    return this.control(name).click();
  }

  /** Types into the focused element. A tab or a line end presses that key. */
  async type(text) {
    for (const part of text.split(/([\t\n])/).filter(Boolean)) {
      const key = { "\t": "Tab", "\n": "Enter" }[part];
      await (key ? this.page.keyboard.press(key) : this.page.keyboard.type(part));
    }
  }

  /** Waits for a visible element with this text, and returns it. */
  async see(text, selector = "main") {
    const found = this.page.locator(selector).filter({ hasText: text, visible: true }).first();
    await found.waitFor();
    return found;
  }

  /** Runs one part of the check, and fails on the faults that the page had meanwhile. */
  async step(name, work) {
    try {
      const note = await work();
      assert.equal(await this.page.locator(".injected").count(), 0, "text has become markup");
      assert.deepEqual(this.faults, []);
      console.log(`ok   ${name}${note ? `: ${note}` : ""}`);
    } catch (error) {
      const text = (await this.page.locator("body").innerText()).slice(0, 3000);
      console.log(`FAIL ${name} at ${this.page.url()}\n${error.stack}\n${this.faults.splice(0).join("\n")}\n${text}`);
      process.exitCode = 1;
      await this.page.keyboard.press("Escape");
    }
  }

  /** Fails on serious findings of axe, and on a page that is wider than the screen. */
  async audit() {
    if (!(await this.page.evaluate(() => "axe" in window))) await this.page.evaluate(axe.source);
    const { violations } = await this.page.evaluate(() => window.axe.run({ resultTypes: ["violations"] }));
    const serious = violations.filter(({ impact }) => impact === "serious" || impact === "critical");
    assert.deepEqual(serious.map(({ id, nodes }) => `${id}: ${nodes[0].html} ${nodes[0].failureSummary}`), []);
    const excess = await this.page.evaluate(() => document.documentElement.scrollWidth - innerWidth);
    assert(excess <= 0, `the page is ${excess} px too wide`);
  }
}
