// The keys and locks of a store.

import assert from "node:assert/strict";
import { HTML } from "./data.js";
import { closed } from "./details.js";

async function changeKeys(visit, cluster) {
  const { page } = visit;
  await visit.open("topics");
  await visit.click("New store");
  await visit.type("fresh\n");
  await visit.see("There are no keys.");
  await visit.click("New key");
  await visit.type("..\tone");
  await visit.click("Create");
  await visit.see("live", ".tag");
  await visit.click("Edit ..");
  await cluster.ask("PUT", "topics/fresh/keys/?key=..", "from elsewhere");
  await visit.click("Save");
  await visit.see("The key has changed", "dialog");
  await visit.click("Cancel");
  await visit.see("from elsewhere", "td");
  await visit.click("Edit ..");
  await page.getByLabel("Value").fill("two\nlines");
  await visit.click("Save");
  await closed(visit);
  const { entries } = await cluster.ask("GET", "topics/fresh/keys");
  assert.deepEqual(entries, [{ key: "..", value: "two\nlines", revision: 2 }]);
  await visit.see("two", "td");
  await visit.click("Delete ..");
  await visit.click("Delete");
  await visit.see("0 keys in 0 B of 256 MiB");
  // The periodic refresh also asks for the session, and could show only one of these changes each time.
  let refreshes = 0;
  const count = (request) => { refreshes += request.url().endsWith("/session"); };
  page.on("request", count);
  for (const value of ["first", "second", "third", "fourth", "fifth"]) {
    await cluster.ask("PUT", "topics/fresh/keys/live", value);
    await visit.see(value, "td");
  }
  page.off("request", count);
  assert(refreshes < 4, "changes appear only with a refresh");
  await visit.open("topics");
  await cluster.ask("DELETE", "topics/fresh");
}

async function browseKeys(visit, cluster) {
  await visit.open("topics/state?tab=keys");
  for (const selector of ["td:first-child", "td.wide"]) await visit.see(HTML, selector);
  await visit.click("Next");
  await visit.see("service/69", "td");
  await visit.click("Edit /wA=");
  await visit.click("Save");
  await closed(visit);
  assert.equal((await cluster.ask("GET", "topics/state/keys?prefix=%FF")).entries[0].value_base64, "//4AAQ==");
  await visit.page.getByLabel("Prefix").fill("service/2");
  await visit.see(/^service\/20/, "tbody");
  assert.equal(await visit.page.locator("tbody tr").count(), 10);
  await visit.click("Locks");
  await visit.see(HTML, "td");
  await visit.see(/jobs\/billing.*worker-2.*1 h\d+ min/, "tr");
  await visit.click("Release jobs/billing");
  await visit.click("Release");
  await visit.page.locator("tr", { hasText: "jobs/billing" }).waitFor({ state: "detached" });
}

export const KEYS = {
  "create a store; add, edit and delete a key; a conflict; live updates": changeKeys,
  "keys by page and prefix, bytes and HTML in them; release a lock": browseKeys,
};
