// The dialogs of a key-value store. Each change is conditional on the revision or the token that the user has seen.

import { h } from "../vendor/preact.mjs";
import { bytesOf, preview } from "../records/row.js";
import { go, linkTo } from "../shared/address.js";
import { ask, at } from "../shared/api.js";
import { field, openForm } from "../shared/dialog.js";

export function createStore() {
  const configs = { "cleanup.policy": "compact", "conditional.append.enable": "true", "segment.bytes": "16MiB" };
  openForm({
    title: "New store",
    text: "A key-value store with locks: a compacted topic with one partition and conditional appends.",
    fields: () => field("name", "Name", { required: true }),
    action: "Create",
    submit: async (values) => {
      const name = values.name.trim();
      await ask("topics", { method: "POST", body: { name, partitions: 1, configs } });
      go(linkTo("topics", name, { tab: "keys" }));
    },
  });
}

/** The key is in the query, since a browser would remove `..` from a path. */
function pathOf({ topic, partition }, kind, entry) {
  const key = Array.from(bytesOf(entry, "key"), (byte) => `%${byte.toString(16).padStart(2, "0")}`).join("");
  return at`topics/${topic}/${kind}/?partition=${partition}&key=` + key;
}

const change = (path, options, conflict) => ask(path, options).catch((cause) => {
  if (cause.status === 412) throw new Error(`${conflict} Nothing was written.`, { cause });
  throw cause.status ? cause : new Error(`${cause.message} The change may have happened.`, { cause });
});

const CHANGED = "The key has changed since this dialog was opened.";
const ifMatch = ({ revision }) => ({ "if-match": `"${revision}"` });
const keyLine = (entry) => h("p", { class: "mono" }, preview(entry, "key"));

export const addKey = (store, prefix) => openForm({
  title: "New key",
  fields: () => [field("key", "Key", { required: true, value: prefix }), field("value", "Value", { rows: 8 })],
  action: "Create", wide: true,
  submit: (entry) => change(pathOf(store, "keys", entry),
    { method: "PUT", body: bytesOf(entry, "value"), headers: { "if-none-match": "*" } }, "The key exists already."),
});

export function editKey(store, entry) {
  // A text area would change other bytes and carriage returns.
  const isText = entry.value?.includes("\r") === false;
  const value = isText ? entry.value
    : btoa(Array.from(bytesOf(entry, "value"), (it) => String.fromCharCode(it)).join(""));
  const [name, label] = isText ? ["value", "Value"] : ["value_base64", "Value, in Base64"];
  openForm({
    title: "Edit a key", text: `It is saved only if the key still has revision ${entry.revision}.`,
    fields: () => [keyLine(entry), field(name, label, { rows: 12, value })],
    action: "Save", wide: true,
    submit: (values) => change(pathOf(store, "keys", entry),
      { method: "PUT", body: bytesOf(values, "value") ?? new Uint8Array(), headers: ifMatch(entry) }, CHANGED),
  });
}

export const deleteKey = (store, entry) => openForm({
  title: "Delete this key?", fields: () => keyLine(entry), action: "Delete", danger: true,
  submit: () => change(pathOf(store, "keys", entry), { method: "DELETE", headers: ifMatch(entry) }, CHANGED),
});

export const releaseLock = (store, entry) => openForm({
  title: "Release this lock?",
  text: "Its holder notices that only at its next renewal or fenced write. Until then it may work beside a new holder.",
  fields: () => keyLine(entry), action: "Release", danger: true,
  submit: () => change(`${pathOf(store, "locks", entry)}&token=${entry.token}`, { method: "DELETE" },
    `The lease with token ${entry.token} has ended already.`),
});
