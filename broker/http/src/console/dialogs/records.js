// The dialogs that produce a record again, and that clear a topic.
//
// "Produce again" sends a record's key, value and headers unchanged to the same partition, with the current time. The
// user can choose another topic or partition, and edit the parts that are plain text. The broker checks the headers of
// a conditional append again, unless the user leaves them out.

import { h } from "../vendor/preact.mjs";
import { searchAgain } from "../records/browser.js";
import { preview } from "../records/row.js";
import { ask, at } from "../shared/api.js";
import { field, openForm } from "../shared/dialog.js";
import { capitalized, plural } from "../shared/format.js";
import { Note, quiet, sentence } from "../shared/parts.js";
import { sendRecord } from "./produce.js";

const BODY_MAX = 1 << 20;

/** A text area changes carriage returns and hides other control characters, such as the framing of a schema. */
const isEditable = (record, name) =>
  typeof record[name] === "string" && !record[`${name}_decoded`] && !/[^\P{Cc}\t\n]/u.test(record[name]);

function partField(record, name, rows) {
  if (isEditable(record, name)) return field(name, capitalized(name), { rows, value: record[name] });
  return h("div", { key: name },
    quiet(`${capitalized(name)}, sent unchanged`), h("p", { class: "mono" }, preview(record, name)));
}

const isCondition = ({ key }) => key.startsWith("millrace.");

/** Sends the stored bytes and never their decoded form, which a newer schema would encode differently. */
export function produceAgain(record) {
  const conditions = record.headers.filter(isCondition).map(({ key }) => key).join(", ");
  // The original's producer may have had another partitioner, and a key must stay in its partition.
  const partitionIn = (topic) => (topic.trim() === record.topic ? record.partition : undefined);
  const fields = ({ topic = record.topic }) => [
    h("div", { class: "fields" },
      field("topic", "Topic", { value: record.topic, required: true, pattern: ".*\\S.*" }),
      field("partition", "Partition", { type: "number", min: 0, placeholder: partitionIn(topic) ?? "by the key" })),
    partField(record, "key", 1),
    partField(record, "value", 6),
    conditions && field("unconditional", `Leave out the conditions: ${conditions}`, { type: "checkbox" }),
    record.transaction && h(Note, null, `The original's transaction is ${record.transaction}. The copy is in none.`),
  ];
  const submit = ({ topic, partition, key = record.key, value = record.value, unconditional }) => {
    const copy = {
      key, key_base64: record.key_base64, value, value_base64: record.value_base64,
      headers: record.headers.filter((header) => !(unconditional && isCondition(header))),
      partition: partition ? Number(partition) : partitionIn(topic),
    };
    const body = new TextEncoder().encode(JSON.stringify({ records: [copy] }));
    if (body.length <= BODY_MAX) return sendRecord(topic.trim(), body);
    throw new Error("The record has more than 1 MiB as JSON. Copy it, and pipe it to millrace produce --json-input.");
  };
  const headers = record.headers.length > 0 ? `, and the original's ${plural(record.headers.length, "header")}` : "";
  const text = `The copy gets the current time${headers}.`;
  openForm({ title: `Produce offset ${record.offset} again`, text, fields, action: "Produce", submit, wide: true });
}

export function clearTopic({ name, store, configs }) {
  // A user without DESCRIBE_CONFIGS sees no policy, and gets the broker's refusal instead.
  const policy = configs.find(({ key }) => key === "cleanup.policy")?.value ?? "";
  if (policy.includes("compact") && !policy.includes("delete")) {
    const text = sentence("Its `cleanup.policy` keeps the last record of each key. "
      + "With `compact,delete` it can be cleared, but retention then deletes old keys too.");
    return openForm({ title: `${name} cannot be cleared`, text });
  }
  openForm({
    title: `Clear ${name}?`,
    text: `All its records${store ? " and keys" : ""} will be deleted, also unread ones. `
      + "The topic, its settings and its groups stay, and offsets do not restart at 0.",
    fields: () => field("typed", "Type the topic's name to confirm", { required: true }),
    action: "Clear", danger: true,
    submit: async ({ typed }) => {
      if (typed.trim() !== name) throw new Error(`This is not ${name}.`);
      // Some partitions may be empty even after an error.
      await ask(at`topics/${name}/records?before=end`, { method: "DELETE" }).finally(searchAgain);
    },
  });
}
