// The dialog that produces one record.

import { h } from "../vendor/preact.mjs";
import { go, linkTo } from "../shared/address.js";
import { ask, at } from "../shared/api.js";
import { field, openForm } from "../shared/dialog.js";

function header(line) {
  const [, key, value = null] = line.match(/^([^=]*)(?:=(.*))?$/s);
  return { key, value };
}

function recordOf({ key, emptyKey, value, tombstone, headers, partition }) {
  return {
    key: key || (emptyKey ? "" : null),
    value: tombstone ? null : value,
    headers: headers.split("\n").filter((line) => line.trim()).map(header),
    partition: partition ? Number(partition) : undefined,
  };
}

/** Returns the request as bytes. A part with a schema stays as it was typed, since a number could lose digits. */
function bodyOf(values) {
  const [record, schemas] = [recordOf(values), {}];
  const members = Object.entries(record).filter(([, content]) => content !== undefined).map(([name, content]) => {
    if (!values[`${name}Encoded`] || content === null) return `"${name}":${JSON.stringify(content)}`;
    const [subject, message] = ["Subject", "Message"].map((suffix) => values[name + suffix]?.trim() || undefined);
    schemas[`${name}_schema`] = { subject, message };
    return `"${name}":${asJson(name, content)}`;
  });
  const rest = Object.entries(schemas).map(([name, schema]) => `,"${name}":${JSON.stringify(schema)}`).join("");
  return new TextEncoder().encode(`{"records":[{${members.join(",")}}]${rest}}`);
}

/** A word without quotes is a string. */
function asJson(name, text) {
  try {
    JSON.parse(text);
    return text;
  } catch (cause) {
    if (/^\s*[[{"]/.test(text)) throw new Error(`The ${name} is not JSON: ${cause.message}`, { cause });
    return JSON.stringify(text);
  }
}

function schemaFields(topic, part, values) {
  const title = part === "key" ? "Key" : "Value";
  return [
    field(`${part}Encoded`, `Encode the ${part}, which is JSON, with a schema`, { type: "checkbox" }),
    values[`${part}Encoded`] && h("div", { class: "fields", key: part },
      field(`${part}Subject`, `${title}'s subject`, { placeholder: `${topic}-${part}` }),
      field(`${part}Message`, `${title}'s Protobuf message`, { placeholder: "the first" })),
  ];
}

/** Sends the bytes of a request with one record, and shows the new record. */
export async function sendRecord(topic, body) {
  const { results: [{ partition, offset }] } =
    await ask(at`topics/${topic}/records`, { method: "POST", body, headers: { "content-type": "application/json" } });
  go(linkTo("topics", topic, { partition, from: offset, to: offset + 1 }));
}

export function produce({ name, partitions }) {
  const fields = ({ key, tombstone, ...values }) => [
    field("key", "Key", { placeholder: "null" }),
    field("emptyKey", "Send an empty key instead of null", { type: "checkbox", disabled: Boolean(key) }),
    ...schemaFields(name, "key", values),
    field("value", "Value", { rows: 6, disabled: Boolean(tombstone) }),
    field("tombstone", "Send a null value, which deletes the key in a compacted topic", { type: "checkbox" }),
    ...schemaFields(name, "value", values),
    field("headers", "Headers", { rows: 2, placeholder: "name=value, one on each line" }),
    field("partition", "Partition", { type: "number", min: 0, max: partitions - 1, placeholder: "by the key" }),
  ];
  const submit = (values) => sendRecord(name, bodyOf(values));
  openForm({ title: `Produce to ${name}`, fields, action: "Produce", submit, wide: true });
}
