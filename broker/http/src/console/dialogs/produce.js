// The dialog that produces one record.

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

export function produce({ name, partitions }) {
  const fields = ({ key, tombstone }) => [
    field("key", "Key", { placeholder: "null" }),
    field("emptyKey", "Send an empty key instead of null", { type: "checkbox", disabled: Boolean(key) }),
    field("value", "Value", { rows: 6, disabled: Boolean(tombstone) }),
    field("tombstone", "Send a null value, which deletes the key in a compacted topic", { type: "checkbox" }),
    field("headers", "Headers", { rows: 2, placeholder: "name=value, one on each line" }),
    field("partition", "Partition", { type: "number", min: 0, max: partitions - 1, placeholder: "by the key" }),
  ];
  const submit = async (values) => {
    const body = { records: [recordOf(values)] };
    const { results: [{ partition, offset, error, message }] } =
      await ask(at`topics/${name}/records`, { method: "POST", body });
    if (error) throw new Error(message ?? error);
    go(linkTo("topics", name, { partition, from: offset, to: offset + 1 }));
  };
  openForm({ title: `Produce to ${name}`, fields, action: "Produce", submit, wide: true });
}
