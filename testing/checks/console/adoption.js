// Adopts a second cluster, from the plan to the end of the link.

import assert from "node:assert/strict";
import { Cluster, until } from "./cluster.js";
import { closed } from "./details.js";
import { look } from "./pages.js";

const TOPICS = ["invoices", "parcels", "twice"];

const row = (visit, name, state) => visit.see(new RegExp(`^${name}.*${state}`), "tr");
const create = (cluster, name) => cluster.ask("POST", "topics", { name, partitions: 2 });
const write = (cluster, name) => cluster.produce(name, [{ partition: 0, value: "one" }]);

async function start({ visit, cluster, source, audit }) {
  for (const name of TOPICS) await create(source, name).then(() => write(source, name));
  await create(cluster, "twice");
  await visit.open("adoption");
  await visit.click("Adopt a cluster");
  await visit.type("no-port\n");
  await visit.see("HOST:PORT", "dialog");
  await visit.page.getByLabel("Addresses").fill(source.brokers[0].bootstrap);
  await visit.click("Show the plan");
  await visit.see(/exists here.*twice/, "dialog");
  await audit("plan");
  await visit.click("Start");
  await row(visit, "invoices", "following");
  await visit.open("topics?q=invoices");
  await visit.see("mirror", ".tag");
  await visit.click("invoices");
  await visit.see("one", ".record");
  for (const name of ["Produce", "Clear topic"]) assert.equal(await visit.control(name).count(), 0, name);
  await visit.click("mirror");
  await row(visit, "Partition 0", "following");
  await audit("partitions");
}

async function verifyAndRecopy({ visit }) {
  await visit.open("adoption");
  for (const control of ["Verify", "Verify"]) await visit.click(control);
  await row(visit, "Verify", "done");
  for (const control of ["Recopy twice", "Compare", "Delete and copy"]) await visit.click(control);
  await row(visit, "twice", "following");
}

async function promote(visit, name, way, waived) {
  await visit.click(`Promote ${name}`);
  await visit.page.getByLabel("Method").selectOption(way);
  if (waived) await visit.page.getByLabel("Waived conditions").fill(waived);
  await visit.click("Promote");
}

async function troubles({ visit, source, audit }) {
  await source.ask("DELETE", "topics/parcels");
  await promote(visit, "twice", "accept_loss");
  await visit.see("Promoted 2 partitions", "dialog");
  await visit.click("Close");
  await write(source, "twice");
  for (const text of ["parcels-0 is gone", "twice-0: offset 1"]) await visit.see(text, ".explanation");
  for (const text of ["stopped copying", "missing here"]) await visit.see(text, ".causes");
  await audit("troubles");
  await promote(visit, "parcels", "check");
  await visit.see("parcels", "dialog .note.bad");
  await visit.click("Cancel");
}

async function finish({ visit, cluster }) {
  // The source has no ACLs, so a secured cluster would lock its clients out.
  await promote(visit, "invoices", "check", cluster.login && "open-access");
  // The browser drops the request during the check.
  await visit.page.waitForResponse(/adoption\/jobs/);
  await visit.page.reload();
  await row(visit, "invoices", "promoted");
  await write(cluster, "invoices");
  for (const control of ["Return invoices", "Return"]) await visit.click(control);
  await row(visit, "Return", "done.*1 record");
  await visit.click("End link");
  await visit.page.getByLabel("Keep 1 mirror").check();
  await visit.click("End it");
  await visit.see("--waive stray", "dialog .note.bad");
  await visit.page.getByLabel("Waived conditions").fill("stray");
  await visit.click("End it");
  await visit.see(/Waived.*twice-0/, "dialog");
  await visit.click("Close");
  await closed(visit);
  await visit.see("follows no other");
  await until("a healthy cluster", async () => (await cluster.ask("GET", "cluster/health")).status === "healthy");
  for (const name of TOPICS) await cluster.ask("DELETE", `topics/${name}`);
}

const STEPS = {
  "plan and start a link; a mirror is marked": start,
  "verify; recopy a topic that exists here": verifyAndRecopy,
  "a stop, a stray write, and a refused promotion": troubles,
  "a promotion outlives its page; return; end the link": finish,
};

export async function adopt(visit, cluster, { prefix, screenshots }) {
  const source = await Cluster.start(cluster.binary, false, 1);
  const audit = (name) => look(visit, `${prefix}-adoption-${name}`, screenshots);
  try {
    for (const [name, work] of Object.entries(STEPS)) {
      await visit.step(name, () => work({ visit, cluster, source, audit }));
    }
  } finally {
    await source.stop();
  }
}
