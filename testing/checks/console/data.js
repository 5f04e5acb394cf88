// The topics, records, groups, schemas and users that the check looks at.

import assert from "node:assert/strict";
import { randomBytes } from "node:crypto";
import { until } from "./cluster.js";

/** If this became markup, the page would have an element with the class `injected`. */
export const HTML = '<img class="injected" src="x" onerror="alert(1)"></td>&amp;';
export const LONG_ID = "9007199254740993123";
export const ORDERS = 3000;
/** The orders are one second apart, and end an hour before the check. */
export const FIRST_ORDER_MS = Math.floor(Date.now() / 1000 - 3600 - ORDERS) * 1000;

const order = (number) => ({
  key: `order-${number}`,
  value: `{"id":${LONG_ID},"number":${number},"customer":{"id":${number % 97}},"total":${number % 400}.10,"paid":true}`,
  headers: [{ key: "source", value: number % 2 ? "web" : "app" }],
  partition: number % 3,
  timestamp: FIRST_ORDER_MS + 1000 * number,
});

export const avro = (...more) => JSON.stringify({
  type: "record", name: "Payment", doc: HTML, fields: [{ name: "cents", type: "long" }, ...more],
});

/** Confluent's framing: a zero, the schema's id, and the payload. */
const framed = (id, ...payload) => Buffer.from([0, 0, 0, id >> 8, id & 255, ...payload]).toString("base64");

async function addSchemas(cluster) {
  const register = async (subject, schema, schemaType) => {
    const path = `/registry/subjects/${encodeURIComponent(subject)}/versions`;
    return (await cluster.ask("POST", path, { schema, schemaType })).id;
  };
  const first = await register("payments-value", avro());
  await register("payments-value", avro({ name: "currency", type: "string", default: "EUR" }));
  const proto =
    await register("payments-key", 'syntax = "proto3";\nmessage Key {\n  string shop = 1;\n}\n', "PROTOBUF");
  await register(HTML, avro());
  const key = framed(proto, 0, 0x0a, 5, ...Buffer.from("north"));
  await cluster.produce("payments", [{ key_base64: key, value_base64: framed(first, 42) }]);
}

async function addGroups(cluster) {
  const consume = (group, topic, most) =>
    cluster.run(["consume", topic, "--group", group, "--from-beginning", "--max", String(most)]);
  await Promise.all([consume("billing", "orders", 10), consume(HTML, "odd", 1), consume("obsolete", "odd", 1)]);
  const client = ["-X", `client.id=${HTML}`, "-X", "auto.offset.reset=earliest"];
  cluster.kcat([...client, "-X", "auto.commit.interval.ms=500", "-G", "shipping", "orders", "ledger"]);
}

/** kcat commits at the end of its input, which never comes. It reads in blocks, so a few lines would not be sent. */
async function openTransaction(cluster) {
  const settings = ["-X", "transactional.id=checkout-7", "-X", "transaction.timeout.ms=900000"];
  let client;
  await until("an open transaction", async () => {
    // The first transaction makes the cluster create its topic, and kcat waits only a few seconds for that.
    if (!client || client.log.includes("init_transactions(): Timed out")) {
      client = cluster.kcat([...settings, "-P", "-t", "ledger", "-p", "0"]);
      client.stdin.write("an entry of the ledger\n".repeat(500));
    }
    assert.equal(client.exitCode, null, `kcat has ended: ${client.log}`);
    return (await cluster.ask("GET", "transactions")).transactions[0]?.partitions[0];
  });
}

async function addKeys(cluster) {
  const service = (_, at) => ({ key: `service/${10 + at}`, value: `{"port":${8000 + at},"weight":1}` });
  await cluster.produce("state", [
    ...Array.from({ length: 60 }, service),
    { key: HTML, value: HTML }, { key: "long", value: "x".repeat(5000) },
    { key_base64: "/wA=", value_base64: "//4AAQ==" },
  ]);
  await cluster.ask("PUT", "topics/state/locks/jobs/billing?ttl=1h", "worker-2");
  await cluster.ask("PUT", "topics/state/locks/leader?ttl=2h", HTML);
}

export async function fill(cluster) {
  const create = (name, partitions, replicas = 3, configs = {}) =>
    cluster.ask("POST", "topics", { name, partitions, replication_factor: replicas, configs });
  await create("orders", 3, 3, { "retention.ms": "3d" });
  await Promise.all([create("odd", 1), create("payments", 1), create("ledger", 1), create("live", 1)]);
  await create("state", 1, 3, { "cleanup.policy": "compact", "conditional.append.enable": "true" });
  // A decommission must copy the partitions that have no second replica.
  await create("archive", 12, 1);
  const blob = (_, number) => ({ partition: number % 12, value: randomBytes(7500).toString("base64") });
  await cluster.produce("archive", Array.from({ length: 1200 }, blob));
  await cluster.produce("orders", Array.from({ length: ORDERS }, (_, number) => order(number)));
  await cluster.produce("odd", [
    { key: HTML, value: HTML, headers: [{ key: HTML, value: HTML }] },
    { key: "json", value: JSON.stringify({ [HTML]: HTML }) },
    { key: "nothing", value: null },
    { key: "blank", value: "" },
    { key: "binary", value_base64: "//4AAQ==" },
  ]);
  await cluster.ask("POST", "users", { name: HTML, password: "a long password" });
  await openTransaction(cluster);
  await Promise.all([addSchemas(cluster), addGroups(cluster), addKeys(cluster)]);
  await until("samples of all groups", async () => {
    const { groups } = await cluster.ask("GET", "groups?limit=10");
    return groups.length === 4 && groups.every(({ lag }) => lag !== null);
  });
}
