// The console's behaviour beyond the ten jobs: text, refreshes, the other changes, and permissions.

import assert from "node:assert/strict";
import { readFile } from "node:fs/promises";
import { HTML, ORDERS, avro } from "./data.js";

const NAME = encodeURIComponent(HTML);
export const closed = ({ page }) => page.locator("dialog").waitFor({ state: "detached" });

async function textStaysText(visit) {
  const escaped = JSON.stringify(HTML);
  const places = [
    [`topics/odd?key=${NAME}`, HTML, [".key", ".value", "pre", ".headers dt", ".headers dd"]],
    ["topics/odd?key=json", escaped, [".json-name", ".json-string"]],
    ["groups", HTML, ["td a"]], [`groups/${NAME}`, HTML, ["h1"]], ["groups/shipping", HTML, ["td"]],
    ["schemas", HTML, ["td a"]], [`schemas/${NAME}`, HTML, ["h1"]], ["schemas/payments-value", escaped, ["pre"]],
    ["security", HTML, ["td"]], [`topics?q=${NAME}`, HTML, [".empty"]],
  ];
  for (const [hash, text, selectors] of places) {
    await visit.open(hash);
    for (const selector of selectors) await visit.see(text, selector);
    assert.equal(await visit.page.locator(".injected, .note.bad").count(), 0, hash);
  }
}

async function bytesStayBytes(visit) {
  await visit.open("topics/odd?order=oldest");
  assert.deepEqual(await visit.page.locator(".record .value .tag").allInnerTexts(), ["null", "empty", "bytes"]);
  await visit.see("ff fe 00 01", ".value");
  const [download] = await Promise.all([visit.page.waitForEvent("download"), visit.click("Download")]);
  const records = (await readFile(await download.path(), "utf8")).trim().split("\n").map((line) => JSON.parse(line));
  assert.deepEqual(records.slice(2).map((record) => record.value_base64 ?? record.value), [null, "", "//4AAQ=="]);
  await visit.open("topics/payments");
  await visit.see('"shop": "north"', "pre");
  await visit.see('"cents": 21', "pre");
}

async function refreshKeepsState(visit, cluster) {
  await visit.open("topics?q=o");
  await visit.page.getByLabel("Filter topics").press("End");
  await visit.type("r");
  await visit.page.locator("tr", { hasText: "odd" }).waitFor({ state: "detached" });
  await visit.page.evaluate(() => getSelection().selectAllChildren(document.querySelector("tbody a")));
  await cluster.ask("POST", "topics", { name: "arbor" });
  await visit.see("arbor", "tr");
  const state = () => [String(getSelection()), document.activeElement.value, location.hash];
  assert.deepEqual(await visit.page.evaluate(state), ["orders", "or", "#/topics?q=or"]);
  await visit.open("topics/live");
  await visit.page.getByLabel("Contains").fill("half typed");
  await cluster.produce("live", [{ value: "second" }]);
  await visit.see("2 records", ".head");
  assert.equal(await visit.page.evaluate(() => document.activeElement.value), "half typed");
}

async function sortAndPage(visit) {
  await visit.open("topics");
  await visit.click("Partitions");
  await visit.see("orders", "tbody tr:nth-child(2)");
  await visit.page.reload();
  await visit.see("orders", "tbody tr:nth-child(2)");
  await visit.click("Partitions");
  await visit.see("archive", "tbody tr:last-child");
  await visit.open("brokers/2?tab=settings");
  await visit.click("Next");
  await visit.see(/^51 to 100 of/, ".foot");
}

async function searchContinues(visit) {
  await visit.open("topics/orders?header=source%3Dweb&field=/customer/id%3D5");
  const hits = Array.from({ length: ORDERS }, (_, number) => number).filter((n) => n % 2 === 1 && n % 97 === 5);
  await visit.see(new RegExp(`^${hits.length} records found.*Nothing is left`), ".progress-line");
  await visit.open("topics/orders?from=0");
  await visit.click("Continue");
  await visit.see(/^200 records/, ".progress-line");
  assert.equal(new Set(await visit.page.locator(".record .key").allInnerTexts()).size, 200);
  await visit.page.getByRole("slider", { name: "Timeline" }).press("Home");
  await visit.type("\n");
  await visit.page.waitForURL(/from=.*to=/);
  await visit.see("order-0", ".key");
}

async function tailIsBounded(visit, cluster) {
  await visit.open("topics/live?tail=on");
  await visit.see("live", ".results .badge");
  await cluster.produce("live", Array.from({ length: 1200 }, (_, number) => ({ value: `tick ${number}` })));
  await visit.see("1,200 records received. 200 skipped");
  assert.equal(await visit.page.locator(".record").count(), 1000);
  await visit.click("Pause");
  await cluster.produce("live", [{ value: "during the pause" }]);
  await visit.click("Resume");
  await visit.see("1,201 records received");
  await visit.see("during the pause", ".record:nth-child(2)");
}

async function changeTopic(visit, cluster) {
  await visit.open("topics");
  await visit.click("New topic");
  await visit.type("no good\n");
  await visit.see(/./, "dialog .note.bad");
  await visit.page.getByLabel("Name", { exact: true }).fill("fresh");
  await visit.type("\t1\t3\t12h\n");
  await visit.see("1 partition · 3 replicas of each · 0 records");
  await visit.click("Produce");
  await visit.type("k\t\tsome value\t\t\ttrace=7");
  await visit.click("Produce");
  await visit.see("some value", "pre");
  await visit.see("trace", ".headers");
  await visit.click("Add partitions");
  await visit.type("\n");
  await visit.see("2 partitions");
  await visit.click("Settings");
  await visit.see(/retention.ms12 h/, "tbody tr:first-child");
  await visit.click("Change retention.ms");
  await visit.page.getByLabel("Value", { exact: true }).fill("7d");
  await visit.type("\n");
  await visit.see(/retention.ms7 d 604800000/, "tbody tr:first-child");
  await visit.click("Delete");
  await visit.type("fresh\n");
  await visit.see("Topics", "h1");
  assert.deepEqual(await cluster.ask("GET", "topics?q=fresh"), []);
}

async function redrive(visit, cluster) {
  await cluster.ask("PUT", "queues/mail", {});
  const about = { topic: "mail", partition: "0", offset: "0", group: "mail" };
  const headers = Object.entries(about).map(([name, value]) => ({ key: `__dlq.errors.${name}`, value }));
  await cluster.produce("dlq.mail", [{ key: "k", value: "a dead job", headers }]);
  await visit.click("Queues");
  await visit.see(/mail.*1none/, "tr");
  await visit.audit();
  await visit.click("mail");
  await visit.click("Send dead jobs again");
  await visit.see("Send 1 dead job again?", "dialog");
  await visit.click("Send");
  await closed(visit);
  await visit.see(/Waiting\s*1\D.*Dead\s*0/s, ".figures");
  for (const path of ["queues/mail?force=true", "groups/mail.redrive", "topics/mail", "topics/dlq.mail"]) {
    await cluster.ask("DELETE", path);
  }
}

async function changeGroups(visit, cluster) {
  await visit.open("groups/shipping");
  await visit.click("Reset offsets");
  await visit.see("only a preview", "dialog");
  assert(await visit.control("Commit these offsets").isDisabled());
  await visit.open(`groups/${NAME}`);
  await visit.click("Next unread");
  await visit.see("json", ".record:nth-child(2) .key");
  await visit.open("groups");
  await visit.click("Delete obsolete");
  await visit.click("Delete");
  await closed(visit);
  assert.equal((await cluster.ask("GET", "groups?q=obsolete")).total, 0);
}

async function changeSchemas(visit) {
  await visit.open("schemas/payments-value");
  await visit.see("currency", "ins");
  await visit.click("New version");
  const schema = visit.page.locator('textarea[name="schema"]');
  await schema.fill(avro({ name: "note", type: "string" }));
  await visit.click("Check");
  await visit.see(/not compatible[^]*note/, "dialog .note.bad");
  await schema.fill(avro({ name: "note", type: "string", default: "" }));
  await visit.click("Check");
  await visit.see("is compatible", "dialog .note.good");
  await visit.click("Register");
  await visit.see("note", "ins");
  await visit.see("currency", "del");
}

async function produceWithSchema(visit, cluster) {
  const schema = JSON.stringify({ type: "record", name: "Tick", fields: [{ name: "n", type: "long" }] });
  await cluster.ask("POST", "topics", { name: "ticks", partitions: 1 });
  await cluster.ask("POST", "/registry/subjects/ticks-value/versions", { schema });
  await visit.open("topics/ticks");
  await visit.click("Produce");
  await visit.page.getByLabel("Encode the value").check();
  const value = visit.page.locator('textarea[name="value"]');
  await value.fill('{"n": "x"}');
  await visit.click("Produce");
  await visit.see("field n: expected long", "dialog .note.bad");
  await value.fill('{"n": 9007199254740993}');
  await visit.click("Produce");
  await visit.see("9007199254740993", "pre");
  await cluster.produce("ticks", [{ value_base64: "AAAAAP8A" }]);
  await visit.open("topics/ticks?partition=0&from=1&to=2");
  await visit.see("no schema 255", ".part");
  await cluster.ask("DELETE", "topics/ticks");
}

async function changeBrokers(visit) {
  await visit.open("brokers");
  await visit.click("Drain broker 2");
  await visit.click("Drain");
  await visit.see(/Broker 2draining/, "tr");
  await visit.page.getByRole("button", { name: /^End operation/ }).click();
  await visit.click("End it");
  await visit.see(/Drain broker 2(cancelled|done)/, "tr");
  await visit.click("Rebalance");
  await visit.click("Rebalance");
  await visit.see(/Rebalancedone/, "tr");
}

async function changeQuotas(visit, cluster) {
  await visit.open("security");
  await visit.click("Quota of reader");
  await visit.type("\t\t\t\t2.5\n");
  await visit.see(/reader.*produce 2.5 MB\/s/, "tr");
  await visit.click("Quotas");
  await visit.click("Delete producer_byte_rate of user reader");
  await visit.click("Delete");
  await closed(visit);
  await visit.click("Users");
  await visit.click(`Delete user ${HTML}`);
  await visit.click("Delete");
  await closed(visit);
  assert(!(await cluster.ask("GET", "users")).some(({ name }) => name === HTML));
}

export const DETAILS = {
  "names, records and schemas with HTML stay text": textStaysText,
  "null, empty, binary and decoded values, and the download": bytesStayBytes,
  "a refresh keeps selection, focus and typed text": refreshKeepsState,
  "lists are sorted and paged, and the address holds that": sortAndPage,
  "a search filters, continues, and follows the timeline": searchContinues,
  "a tail keeps 1,000 rows, and resumes": tailIsBounded,
  "create, produce to, grow, configure and delete a topic": changeTopic,
  "preview with members, next unread record, delete a group": changeGroups,
  "count the jobs of a queue, and send a dead one again": redrive,
  "compare, check and register schemas": changeSchemas,
  "produce with a schema, and see why a record is not decoded": produceWithSchema,
  "drain, end it, and rebalance": changeBrokers,
  "set and delete a quota, delete a user": changeQuotas,
};

/** The user `reader`, whom a job has created as a consumer of `orders`, sees and may do only that. */
export async function permissions(visit, cluster) {
  await visit.open("security?tab=acls");
  await visit.click("New ACL");
  await visit.type("reader\t\tDESCRIBE\t\tpay*\n");
  await visit.see("topics beginning with pay", "td");
  await visit.click("Log out");
  await visit.logIn("reader", "wrong");
  await visit.see("The user or the password is wrong.");
  await visit.logIn("reader", "reader's password");
  await visit.see(/Not allowed.*DESCRIBE on the cluster/);
  assert.doesNotMatch(await visit.page.locator("header").innerText(), /Brokers|Security/);
  await visit.open("topics");
  assert.deepEqual(await visit.page.locator("td:first-child").allInnerTexts(), ["orders", "payments"]);
  const actions = {
    topics: [], "topics/payments": [], "topics/orders": [], "groups/billing": ["Reset offsets"], "": [],
  };
  for (const [hash, expected] of Object.entries(actions)) {
    await visit.open(hash);
    assert.deepEqual(await visit.page.locator(".head button").allInnerTexts(), expected, hash);
    assert.equal(await visit.page.locator(".note.bad").count(), 0, hash);
    assert.equal(await visit.page.locator(".record").count() > 0, hash === "topics/orders", hash);
  }
  await cluster.ask("POST", "users", { name: "reader", password: "another password" });
  await visit.see("The session has ended.");
  await visit.logIn(...cluster.login);
  await visit.click("Security");
  await visit.click("Grant rights to reader");
  await visit.type("\tlive\tstaff");
  await visit.click("Grant");
  await visit.see(/reader(?=.*read on group staff).*on topic live/, "tr");
}
