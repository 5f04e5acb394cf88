// Measures how long each page takes to appear in a cluster with many topics and groups.

import assert from "node:assert/strict";
import { until } from "./cluster.js";
import { fill } from "./data.js";
import { PAGES } from "./pages.js";

const LIMIT_MS = 1000;
const RUNS = 3;
const AT_ONCE = 32;

async function inParallel(size, work) {
  let next = 0;
  await Promise.all(Array.from({ length: AT_ONCE }, async () => {
    while (next < size) await work(next++);
  }));
}

async function grow(cluster, size) {
  await inParallel(size, (number) => cluster.ask("POST", "topics", { name: `topic-${number}`, partitions: 1 }));
  await inParallel(size, async (number) => {
    await cluster.ask("POST", `topics/topic-${number}/records`, { records: [{ value: "unread" }] });
    const offsets = [{ topic: `topic-${number}`, partition: 0, offset: 0 }];
    await cluster.ask("PATCH", `groups/group-${number}/offsets`, { offsets });
  });
  await until("a sample of the last group", async () =>
    (await cluster.ask("GET", `groups?q=group-${size - 1}`)).groups[0]?.lag === 1);
}

/** Runs in the page. Notes the first frame in which it has a title and nothing is loading. */
function timeAppearance() {
  window.appeared = new Promise((resolve) => {
    const poll = () => {
      const isWhole = document.querySelector("h1") && !document.querySelector('[aria-busy="true"]');
      if (isWhole) resolve(performance.now());
      else requestAnimationFrame(poll);
    };
    poll();
  });
}

/** Runs in the page. Follows a link within the console. */
function follow(hash) {
  const start = performance.now();
  location.hash = hash;
  return new Promise((resolve) => addEventListener("hashchange", () => resolve(start), { once: true }));
}

/** Times whole loads, with the console's own files, and then a link within the console. The slowest counts. */
export async function measure(visit, cluster, size) {
  await fill(cluster);
  await grow(cluster, size);
  const { page } = visit;
  await page.addInitScript(timeAppearance);
  const lists = [
    ["topics by lag", "topics?sort=-lag"], ["filtered groups", "groups?q=group-4"], ["last day", "?range=24h"],
  ];
  for (const [name, hash] of [...PAGES.filter(([, , control]) => !control), ...lists]) {
    await visit.step(`${name}, with ${size} topics and groups`, async () => {
      const times = [];
      for (let run = 0; run < RUNS; run += 1) {
        await page.goto("about:blank");
        await page.goto(`${visit.url}/#/${hash}`);
        times.push(Math.round(await page.evaluate(() => window.appeared)));
      }
      await visit.open("nowhere");
      const start = await page.evaluate(follow, `#/${hash}`);
      await page.evaluate(timeAppearance);
      const linked = Math.round(await page.evaluate(() => window.appeared) - start);
      const figures = `loads ${times.join(", ")} ms, link ${linked} ms`;
      assert.deepEqual(await page.locator(".note").filter({ hasNotText: "ACLs are off" }).allInnerTexts(), []);
      assert(Math.max(...times, linked) <= LIMIT_MS, figures);
      return figures;
    });
  }
}
