// Tests the installed npm package and its types from CommonJS. wrappers.py runs a copy outside the checkout.

const assert = require("node:assert/strict");
const { spawnSync } = require("node:child_process");
const { existsSync } = require("node:fs");
const { test } = require("node:test");
const { Kafka } = require("kafkajs");
const { BINARY, Millrace, MillraceError } = require("millrace");

test("a broker returns at its address", async () => {
  const millrace = await Millrace.start({ brokers: 3, topics: { orders: 2 } });
  const [program, { id }] = ["node_modules/.bin/millrace", millrace.brokers[2]];
  const list = ["topic", "list", "--bootstrap", millrace.bootstrapServers[2]];
  await millrace.stopBroker(id);
  assert.notEqual(spawnSync(program, [...list, "--timeout=1"]).status, 0);
  await millrace.startBroker(id);
  assert.match(spawnSync(program, list).stdout.toString(), /orders/);
  await millrace.stop();
});

test("faults are listed, removed and refused, and a test without a stop ends", async () => {
  const millrace = await Millrace.start();
  const first = await millrace.addFault({ action: "delay", client: "nobody", delayMs: 5 });
  const second = await millrace.addFault({ action: "error", api: "Produce", client: "nobody", error: 6, count: 2 });
  await millrace.removeFault(first.id);
  assert.deepEqual((await millrace.faults()).map(({ id, remaining }) => [id, remaining]), [[second.id, 2]]);
  await millrace.clearFaults();
  assert.deepEqual(await millrace.faults(), []);
  await assert.rejects(millrace.addFault({ action: "disconnect-after", api: "Prodcue" }), /Prodcue/);
});

test("a stop removes the data", async () => {
  const millrace = await Millrace.start();
  assert.equal(existsSync(millrace.dataDir), true);
  await millrace[Symbol.asyncDispose]();
  assert.equal(existsSync(millrace.dataDir), false);
  await assert.rejects(millrace.faults(), MillraceError);
  await millrace.stop();
});

test("a failed start names its cause", async () => {
  await assert.rejects(Millrace.start({ settings: { "num.partitions": "x" } }), /num\.partitions/);
  await assert.rejects(Millrace.start({ binary: "./missing" }), /missing/);
  // @ts-expect-error The types refuse it too.
  await assert.rejects(Millrace.start({ topic: "orders" }), /unknown option topic/);
});

test("a leader moves, and a paused or killed broker does not answer", async (t) => {
  const millrace = await Millrace.start({ brokers: 3, topics: "orders:1", settings: { "node.id": 0 } });
  t.after(() => millrace.stop());
  const list = ["topic", "list", "--bootstrap", millrace.brokers[0].kafka];
  const answers = (seconds = 1) => spawnSync(BINARY, [...list, `--timeout=${seconds}`]).status === 0;
  assert.equal(await millrace.moveLeader("orders", 0, 0), 0);
  assert.notEqual(await millrace.moveLeader("orders", 0), 0);
  await millrace.pauseBroker(0);
  assert.equal(answers(), false);
  await millrace.resumeBroker(0);
  assert.equal(answers(60), true);
  await millrace.killBroker(0);
  assert.equal(answers(), false);
});

test("waits end with their events", async (t) => {
  const millrace = await Millrace.start({ topics: "orders" });
  const groupId = "a b/c";
  const consumer = new Kafka({ brokers: millrace.bootstrapServers }).consumer({ groupId, maxWaitTimeInMs: 100 });
  t.after(() => consumer.disconnect().finally(() => millrace.stop()));
  const missed = await millrace.addFault({ action: "error", transactionalId: "nobody" });
  const { id } = await millrace.addFault({ action: "delay", api: "JoinGroup", group: groupId, delayMs: 5 });
  await consumer.subscribe({ topic: "orders" });
  await consumer.run({ eachMessage: async () => {} });
  assert.equal((await millrace.waitForFault(id)).hits, 1);
  await millrace.waitForGroup(groupId, { members: 1 });
  await assert.rejects(millrace.waitForGroup(groupId, { members: 2, timeoutMs: 50 }), /504/);
  await assert.rejects(millrace.waitForFault(id, { hits: 2 }), /never gets 2/);
  await assert.rejects(millrace.waitForFault(missed.id, { timeoutMs: 50 }), /504/);
});
