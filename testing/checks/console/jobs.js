// The ten daily jobs. Each begins on the Overview, and takes at most three clicks besides typing.

import assert from "node:assert/strict";
import { FIRST_ORDER_MS, LONG_ID, ORDERS } from "./data.js";

const CLICKS_MAX = 3;

const firstBehind = ({ page }) => page.locator("section", { hasText: "furthest behind" }).locator("tbody tr").first();

async function findByKey(visit) {
  await visit.click("Topics");
  await visit.see("Topics", "h1");
  await visit.click("orders");
  await visit.page.getByLabel("Key", { exact: true }).click();
  await visit.type("order-1234\n");
  const value = await visit.see('"number": 1234', "pre");
  assert.match(await value.innerText(), new RegExp(`^\\{\n  "id": ${LONG_ID},\n[^]*"total": 34.10,`));
  await visit.see(`1 record found. ${ORDERS.toLocaleString("en")} read`);
}

async function findByTime(visit) {
  await visit.page.getByRole("combobox").click();
  await visit.type("orders\n");
  await visit.page.getByLabel("From", { exact: true }).click();
  const local = (number) => new Date(FIRST_ORDER_MS + 1000 * number).toLocaleString("sv", { timeZone: "Asia/Kolkata" });
  await visit.type(`${local(700)}\t${local(703)}\n`);
  await visit.see(/^3 records/, ".progress-line");
  assert.deepEqual(await visit.page.locator(".record .key").allInnerTexts(), ["order-700", "order-701", "order-702"]);
}

async function tail(visit, cluster) {
  await visit.click("Topics");
  await visit.see("Topics", "h1");
  await visit.click("live");
  await visit.click("Live tail");
  await visit.see("live", ".results .badge");
  await cluster.produce("live", [{ value: "just now" }]);
  await visit.see("just now", ".record");
}

async function furthestBehind(visit) {
  assert.equal(await firstBehind(visit).getByRole("link").innerText(), "billing");
}

async function lagInSeconds(visit) {
  await firstBehind(visit).getByRole("link").click();
  const text = await (await visit.see(/Behind.*\d h/, ".figures div")).innerText();
  const [, hours, minutes = 0] = text.match(/(\d+) h(?: (\d+) min)?/);
  const error = 3600 * hours + 60 * minutes - (Date.now() - FIRST_ORDER_MS) / 1000;
  assert(Math.abs(error) < 120, `${text} is wrong by ${error} s`);
}

async function reset(visit, cluster) {
  await visit.click("billing");
  await visit.click("Reset offsets");
  await visit.see("back", "dialog td");
  await visit.type("L");
  await visit.see("skipped", "dialog td");
  const shown = await visit.page.locator('dialog td[data-title="New offset"]').allInnerTexts();
  // The end moves after the preview. The commit must not move with it.
  await cluster.produce("orders", [0, 1, 2].map((partition) => ({ partition, key: "late", value: "{}" })));
  await visit.click("Commit these offsets");
  await visit.page.locator("dialog").waitFor({ state: "detached" });
  const { offsets } = await cluster.ask("GET", "groups/billing");
  assert.deepEqual(offsets.map(({ offset, lag }) => [offset.toLocaleString("en"), lag]),
    shown.map((text) => [text, 1]));
}

async function lastHour(visit) {
  await visit.see("Last hour", "[aria-current]");
  const chart = visit.page.getByRole("slider", { name: "Traffic" });
  assert.match(await chart.locator(".line").first().getAttribute("d"), /L/);
  await chart.press("End");
  await chart.press("ArrowLeft");
  await chart.press("ArrowLeft");
  await visit.see(/\d\d:\d\d/, ".when");
  const [now, last] = await Promise.all(["now", "max"].map((name) => chart.getAttribute(`aria-value${name}`)));
  assert(now < Number(last));
  await visit.click("Table of Traffic");
  await visit.see(/[1-9][\d.]* [kM]?B\/s/, ".chart td");
}

async function manageUser(visit, cluster) {
  await visit.click("Security");
  await visit.click("New user");
  await visit.type("reader\treader's password\treader's password");
  if (cluster.login) await visit.type("\tC\torders\tbilling");
  await visit.click("Create");
  const rights = /reader(?=.*read on group billing).*read ?describe on topic orders/;
  await visit.see(cluster.login ? rights : "reader", "tr");
}

async function openTransaction(visit) {
  await visit.click("Transactions");
  await visit.see(/checkout-7.*ongoing.*ledger-0.*shipping/, "tr");
}

async function decommission(visit, cluster) {
  await visit.click("Brokers");
  await visit.click("Decommission broker 3");
  await visit.type("0.1\t ");
  await visit.click("Decommission");
  await visit.see(/Decommission broker 3.*running.*[\d.]+ [kM]B to copy/, "tr");
  await visit.page.locator('[role="progressbar"]:not([aria-valuenow="0"])').waitFor();
  await visit.audit();
  await visit.see(/Decommission broker 3.*done/, "tr");
  assert.deepEqual((await cluster.ask("GET", "cluster/status")).brokers.map(({ id }) => id), [1, 2]);
}

export const JOBS = {
  "find a record by key": findByKey,
  "find a record by time": findByTime,
  "tail a topic": tail,
  "find the group furthest behind": furthestBehind,
  "see its lag in seconds": lagInSeconds,
  "reset it": reset,
  "see the last hour": lastHour,
  "manage a user": manageUser,
  "see an open transaction": openTransaction,
};

/** This job comes last, since the cluster loses a broker. */
export const LAST_JOB = { "follow a decommission": decommission };

export async function doJobs(visit, cluster, jobs) {
  for (const [name, job] of Object.entries(jobs)) {
    await visit.step(name, async () => {
      await visit.open("");
      await visit.page.evaluate(() => { window.clicks = 0; });
      await job(visit, cluster);
      const clicks = await visit.page.evaluate(() => window.clicks);
      assert(clicks <= CLICKS_MAX, `${clicks} clicks`);
      return `${clicks} of ${CLICKS_MAX} clicks`;
    });
  }
}
