// Restore points: a topic and a group's offsets come back after a mistake.

import assert from "node:assert/strict";
import { closed } from "./details.js";
import { look } from "./pages.js";

const POINT = "before-mistake";
const VALUES = ["one", "two", "three"];

const moveGroup = (cluster, offset) =>
  cluster.run(["group", "reset-offsets", "auditors", "--topic", "journal", "--to-offset", `${offset}`]);
const committed = async (cluster) => (await cluster.ask("GET", "groups/auditors")).offsets.map(({ offset }) => offset);
const values = async (cluster, topic) =>
  (await cluster.run(["consume", topic, "--from-beginning", "--exit-at-end"])).trim().split("\n");

async function openPoint(visit) {
  await visit.open("backups");
  await (await visit.see(POINT, "tr")).getByRole("link").click();
  await visit.see("journal", "td");
}

async function takePoint(visit, cluster, audit) {
  await cluster.run(["topic", "create", "journal", "--partitions", "1", "--config", "remote.storage.enable=true"]);
  await cluster.produce("journal", VALUES.map((value) => ({ value })));
  await moveGroup(cluster, 2);
  await visit.open("backups");
  await visit.click("New point");
  await visit.type(`${POINT}\n`);
  await visit.see(new RegExp(`named ${POINT}.*never`), "tr");
  await visit.see("The points lack the records of", ".note");
  await audit("backups");
}

async function undoDeletion(visit, cluster, audit) {
  await visit.open("topics/journal");
  await visit.click("Delete");
  await visit.see("topic restore", "dialog .note.good");
  await audit("delete-topic");
  await visit.type("journal\n");
  await visit.see("Topics", "h1");
  await openPoint(visit);
  await visit.see(/journal deleted3/, "tr:first-child");
  await visit.click("Restore journal");
  await visit.click("Check");
  await visit.see("This restores 3 offsets, and moves 1 group.", "dialog");
  await audit("restore-topic");
  await visit.click("Restore");
  await visit.see("Restore of journal: done", ".note.good");
  await audit("point");
  assert.deepEqual(await values(cluster, "journal"), VALUES);
  assert.deepEqual(await committed(cluster), [2]);
}

async function copyAndReplace(visit, cluster, audit) {
  const { page } = visit;
  await cluster.produce("journal", [{ value: "wrong" }]);
  await openPoint(visit);
  await visit.click("Restore journal");
  await page.getByLabel("Name", { exact: true }).fill("journal-old");
  await visit.click("Restore");
  await visit.see("Restore of journal-old: done", ".note.good");
  await visit.click("Restore journal");
  await page.getByLabel("Name", { exact: true }).fill("journal");
  await visit.click("Restore");
  await visit.see("The topic journal exists. Choose another name, or select", "dialog .note.bad");
  await audit("restore-refused");
  await page.getByLabel("Delete the topic that has this name now").check();
  await visit.see("This deletes any present topic journal.", "dialog");
  await visit.click("Restore");
  await visit.see("Restore of journal: done", ".note.good");
  for (const topic of ["journal", "journal-old"]) assert.deepEqual(await values(cluster, topic), VALUES);
}

async function undoReset(visit, cluster, audit) {
  await moveGroup(cluster, 0);
  await openPoint(visit);
  await visit.page.locator("main").getByRole("link", { name: "Groups", exact: true }).click();
  // The broker can check this tiered topic, so a mock answers the dialog's first dry run.
  const json = { point: "mock", applied: false, offsets: [], skipped: [], changelogs: [], unchecked: ["plain"] };
  const unchecked = (route) => route.fulfill({ json });
  await visit.page.route("**/groups/auditors/restore", unchecked, { times: 1 });
  await visit.click("Restore auditors");
  await visit.see("Not checked: plain.", "dialog .note.warn");
  await visit.click("Preview");
  await visit.see("journal-0: 0 → 2", "dialog");
  assert.deepEqual(await committed(cluster), [0]);
  await audit("restore-group");
  await visit.click("Restore");
  await closed(visit);
  await visit.see("auditors", "h1");
  assert.deepEqual(await committed(cluster), [2]);
}

async function deletePoint(visit, cluster) {
  await visit.open("backups");
  const row = await visit.see(POINT, "tr");
  await visit.click(`Delete ${POINT}`);
  await visit.click("Delete");
  await row.waitFor({ state: "detached" });
  for (const topic of ["journal", "journal-old"]) await cluster.ask("DELETE", `topics/${topic}`);
}

const STEPS = {
  "a named restore point is listed": takePoint,
  "delete a topic, and restore it with its group's offset": undoDeletion,
  "restore a topic under another name, and in place of itself": copyAndReplace,
  "preview and restore the offsets of a group": undoReset,
  "a deleted restore point leaves the list": deletePoint,
};

export async function undo(visit, cluster, { prefix, screenshots }) {
  const audit = (name) => look(visit, `${prefix}-${name}`, screenshots);
  for (const [name, work] of Object.entries(STEPS)) await visit.step(name, () => work(visit, cluster, audit));
}
