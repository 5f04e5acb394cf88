// A developer's daily work: the first step, and copying, repeating and clearing records.

import assert from "node:assert/strict";
import { randomUUID } from "node:crypto";
import { closed } from "./details.js";
import { look } from "./pages.js";

const create = (cluster, name, configs) => cluster.ask("POST", "topics", { name, partitions: 2, configs });
const stored = async (cluster, topic) => (await cluster.ask("GET", `topics/${topic}/records`)).records;
const content = (record) => ({ ...record, topic: null, offset: null, timestamp: null });

async function openRecord(visit, { topic, partition, offset }) {
  await visit.open(`topics/${topic}?partition=${partition}&from=${offset}&to=${offset + 1}`);
  await visit.control("Copy record").waitFor();
}

async function remove(visit, cluster, ...topics) {
  await visit.open("topics");
  for (const topic of topics) await cluster.ask("DELETE", `topics/${topic}`);
}

/** Clicks a button, and returns the text that a paste then delivers. */
async function copied(visit, name) {
  await visit.click(name);
  await visit.see(`copied${name}`, ".copy");
  await visit.page.evaluate(() => {
    window.pasted = new Promise((resolve) => {
      addEventListener("paste", (event) => resolve(event.clipboardData.getData("text/plain")), { once: true });
    });
  });
  await visit.page.keyboard.press("ControlOrMeta+V");
  return visit.page.evaluate(() => window.pasted);
}

export async function firstStep(visit, cluster, { screenshots }) {
  await visit.open("");
  assert((await copied(visit, "Copy address")).split(",").includes(cluster.brokers[0].bootstrap));
  if (!cluster.login) assert.equal(await visit.page.locator(".chart").count(), 0);
  await look(visit, "first-step", screenshots);
  const commands = (await copied(visit, "Copy commands")).matchAll(/millrace (.*)/g);
  const [creation, produce, consume] = Array.from(commands, ([, words]) => words.split(" "));
  await cluster.run(creation);
  await cluster.run(produce, "first");
  assert.equal(await cluster.run([...consume, "--max", "1"]), "first\n");
  await visit.see("Traffic", ".chart");
  await visit.page.locator(".welcome").waitFor({ state: "detached" });
  await remove(visit, cluster, "hello");
}

async function produceAgain(visit, cluster, { screenshots }) {
  await Promise.all([create(cluster, "again"), create(cluster, "elsewhere")]);
  const headers = [{ key: "a=b", value: "1\r\n2" }, { key: "a=b", value: null }, { key: "", value_base64: "/w==" }];
  await cluster.produce("again", [
    { key_base64: "/wA=", value: "\n\ufeff 9007199254740993 é😀\t\n", headers },
    { key: "", value: null }, { key: null, value: "" }, { key: "a\0b", value: "one\r\ntwo\r" },
    ...await stored(cluster, "payments"),
  ].map((record) => ({ ...record, partition: 1, timestamp: Date.now() - 60_000 })));
  const originals = await stored(cluster, "again");
  for (const record of originals) {
    await openRecord(visit, record);
    await visit.click("Produce again");
    await visit.click("Produce");
    await closed(visit);
  }
  const copies = (await stored(cluster, "again")).slice(originals.length);
  assert.deepEqual(copies.map(content), originals.map(content));
  assert(copies[0].timestamp > originals[0].timestamp);
  await openRecord(visit, originals[0]);
  await visit.click("Produce again");
  await look(visit, "produce-again", screenshots);
  await visit.page.getByLabel("Topic", { exact: true }).fill("elsewhere");
  await visit.page.locator('textarea[name="value"]').fill("edited");
  await visit.click("Produce");
  await visit.see("edited", "pre");
  const [edited] = await stored(cluster, "elsewhere");
  assert.deepEqual([edited.key_base64, edited.headers], ["/wA=", headers]);
  await cluster.produce("again", [{ partition: 0, value_base64: Buffer.alloc(800_000, 255).toString("base64") }]);
  await openRecord(visit, { topic: "again", partition: 0, offset: 0 });
  await visit.click("Produce again");
  await visit.click("Produce");
  await visit.see("--json-input", "dialog .note.bad");
  await remove(visit, cluster, "again", "elsewhere");
}

async function copyRecords(visit, cluster) {
  await create(cluster, "copied");
  await cluster.produce("copied", [{ key_base64: "/wA=", value: "one\r\ntwo" }]);
  const [record] = await stored(cluster, "copied");
  for (const isPlainHttp of [false, true]) {
    // The brokers are on loopback, where a browser has this interface even without HTTPS.
    if (isPlainHttp) await visit.page.evaluate(() => delete Navigator.prototype.clipboard);
    await openRecord(visit, record);
    assert.equal(await copied(visit, "Copy value"), record.value);
    assert.equal(await copied(visit, "Copy key as Base64"), "/wA=");
    assert.deepEqual(JSON.parse(await copied(visit, "Copy record")), record);
    await visit.open("topics/payments");
    assert.deepEqual(JSON.parse(await copied(visit, "Copy value")), { cents: 21 });
  }
  await openRecord(visit, { topic: "ledger", partition: 0, offset: 0 });
  await cluster.run(["produce", "copied", "--json-input"], await copied(visit, "Copy record"));
  await remove(visit, cluster, "copied");
}

async function clearBurst(visit, cluster, { screenshots }) {
  const { page } = visit;
  await create(cluster, "burst");
  await cluster.produce("burst", [0, 1, 2, 3].map((at) => ({ partition: at % 2, key: randomUUID(), value: `v${at}` })));
  await visit.open("topics/burst");
  await page.getByText("v3").click();
  await look(visit, "burst", screenshots);
  assert(await page.locator(".record .key").first().evaluate((key) => key.scrollWidth <= key.clientWidth));
  assert.equal(new Set(await page.locator(".times span").allInnerTexts()).size, 4);
  await page.getByLabel("Contains").fill("v2");
  await visit.type("\n");
  await page.waitForURL(/\?contains=v2$/);
  await visit.see("1 record found");
  await visit.click("Clear topic");
  await visit.type("burs\n");
  await visit.see("This is not burst", "dialog");
  await visit.type("t\n");
  await visit.see("· 0 records", ".head");
  await visit.see("0 records found");
  assert.deepEqual(await stored(cluster, "burst"), []);
  await remove(visit, cluster, "burst");
}

async function kindsOfTopics(visit, cluster) {
  await create(cluster, "guarded", { "cleanup.policy": "compact", "conditional.append.enable": "true" });
  const headers = [{ key: "millrace.expected.key.offset", value: "-1" }];
  await cluster.ask("POST", "topics/guarded/records", { records: [{ key: "k", value: "v", headers }] });
  await visit.open("topics/guarded");
  await visit.click("Clear topic");
  await visit.see("cannot be cleared", "dialog");
  await visit.click("Close");
  await visit.click("Produce again");
  await visit.click("Produce");
  await visit.see("offset", "dialog .note.bad");
  await visit.page.getByLabel("Leave out the conditions").check();
  await visit.click("Produce");
  await closed(visit);
  assert.deepEqual((await stored(cluster, "guarded")).at(-1).headers, []);
  for (const topic of ["__consumer_offsets", "_schemas"]) await onlyCopies(visit, topic);
  await remove(visit, cluster, "guarded");
}

async function onlyCopies(visit, topic) {
  await visit.open(`topics/${topic}`);
  await visit.page.locator(".record").first().evaluate((record) => { record.open = true; });
  await visit.control("Copy record").waitFor();
  for (const name of ["Produce again", "Clear topic"]) assert.equal(await visit.control(name).count(), 0, name);
}

async function readerOnlyCopies(visit, cluster) {
  if (!cluster.login) return "no ACLs here";
  const become = async (...login) => {
    await visit.click("Log out");
    await visit.logIn(...login);
    await visit.control("Log out").waitFor();
  };
  await become("reader", "reader's password");
  await onlyCopies(visit, "orders").finally(() => become(...cluster.login));
}

async function oneLag(visit) {
  await visit.open("groups/billing");
  const shown = await visit.page.locator(".figures dd, .reading strong").allInnerTexts();
  assert.deepEqual(shown.slice(-2), shown.slice(0, 2));
}

export const RECORDS = {
  "a record is produced again with the same bytes, or edited": produceAgain,
  "copy keys, values and records, also without HTTPS": copyRecords,
  "a burst with UUID keys is readable; search it and clear it": clearBurst,
  "stores and internal topics keep their guarantees": kindsOfTopics,
  "a reader may copy, but neither produce nor clear": readerOnlyCopies,
  "a group's figures and charts show the same lag": oneLag,
};
