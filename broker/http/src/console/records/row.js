// One record: a line that opens to its key, value and headers.

import { Component, h } from "../vendor/preact.mjs";
import { linkTo } from "../shared/address.js";
import { Copy } from "../shared/copy.js";
import { bytes, count, localParts } from "../shared/format.js";
import { coloured } from "../shared/json.js";
import { button, download, quiet, tag } from "../shared/parts.js";

const PREVIEW_CHARACTERS = 240;
/** A browser needs seconds to lay out more. The download has everything. */
const SHOWN_CHARACTERS = 200_000;
const SHOWN_BYTES = 4096;

/** Returns the bytes of a record's or header's `key` or `value`, or null. */
export function bytesOf(holder, name) {
  const base64 = holder[`${name}_base64`];
  if (base64) return Uint8Array.from(atob(base64), (letter) => letter.charCodeAt(0));
  return typeof holder[name] === "string" ? new TextEncoder().encode(holder[name]) : null;
}

const hex = (data) => Array.from(data, (byte) => byte.toString(16).padStart(2, "0")).join(" ");

function hexDump(data) {
  const lines = Array.from({ length: Math.ceil(data.length / 16) }, (_, at) => data.subarray(16 * at, 16 * at + 16));
  const letters = (line) => String.fromCharCode(...line.map((byte) => (byte >= 32 && byte < 127 ? byte : 46)));
  return lines.map((line) => `${hex(line).padEnd(47)}  ${letters(line)}`).join("\n");
}

/** Shows a key or value on one line. Null and empty are tags, so they differ from each other and from any text. */
export function preview(holder, name, characters = PREVIEW_CHARACTERS) {
  const [text, base64, decoded] = ["", "_base64", "_decoded"].map((suffix) => holder[name + suffix]);
  if (decoded) return [tag(decoded.type.toLowerCase(), "info"), " ", decoded.json.slice(0, characters)];
  if (base64) return [tag("bytes"), " ", hex(bytesOf({ part_base64: base64.slice(0, characters) }, "part"))];
  if (typeof text !== "string") return tag("null");
  return text === "" ? tag("empty") : text.slice(0, characters);
}

/** Returns the characters that the column of keys needs. A UUID with a short prefix fits. */
export function keyWidth(records) {
  const width = (record) => (record.key_decoded || record.key_base64 ? Infinity : record.key?.length ?? 0);
  return Math.min(Math.max(...records.map(width), 12), 48);
}

function Part({ record, name, title }) {
  const [data, decoded] = [bytesOf(record, name), record[`${name}_decoded`]];
  if (!data?.length) return h("div", { class: "part" }, h("p", null, h("strong", null, title), preview(record, name)));
  const text = decoded?.json ?? record[name];
  const isText = typeof text === "string";
  const whole = record.truncated?.[`${name}_bytes`] ?? data.length;
  const isCut = whole > data.length || (isText ? text.length > SHOWN_CHARACTERS : data.length > SHOWN_BYTES);
  const save = () => download(`${record.topic}-${record.partition}-${record.offset}.${name}`, data);
  return h("div", { class: "part" },
    h("p", null, h("strong", null, title), quiet(bytes(whole)),
      decoded && tag(`${decoded.type.toLowerCase()}, schema ${decoded.schema_id}`, "info"),
      isCut && tag("only the beginning is shown", "warn"),
      whole <= data.length && [
        h(Copy, { noun: isText ? name : `${name} as Base64`, text: () => text ?? record[`${name}_base64`] }),
        button(`Download ${name}`, save, { class: "plain" }),
      ]),
    record[`${name}_decode_error`] && h("p", null, tag("not decoded", "warn"), record[`${name}_decode_error`]),
    h("pre", null, isText ? coloured(text.slice(0, SHOWN_CHARACTERS)) : hexDump(data.subarray(0, SHOWN_BYTES))));
}

const outcome = ({ transaction }) => transaction && [tag(transaction, "warn"), " "];

function Body({ record, onProduce }) {
  const { topic, partition, offset, headers, truncated } = record;
  const header = (one) =>
    ["key", "value"].map((name, at) => h(at ? "dd" : "dt", null, preview(one, name, SHOWN_BYTES)));
  return h("div", { class: "record-body" },
    h(Part, { record, name: "key", title: "Key" }),
    h(Part, { record, name: "value", title: "Value" }),
    headers.length > 0 && h("div", { class: "part" },
      h("p", null, h("strong", null, "Headers"),
        truncated?.headers > headers.length && tag(`${headers.length} of ${count(truncated.headers)}`, "warn")),
      h("dl", { class: "headers mono" }, headers.map(header))),
    h("div", { class: "actions" },
      h("a", { href: linkTo("topics", topic, { partition, from: offset, to: offset + 1 }) }, "Link to this record"),
      truncated ? quiet("Too large to copy here; millrace consume --json reads all of it.") : [
        // `millrace produce --json-input` would refuse the field `transaction`.
        h(Copy, { noun: "record", text: () => JSON.stringify({ ...record, transaction: undefined }) }),
        onProduce && button("Produce again", () => onProduce(record), { class: "plain" }),
      ]));
}

export class Row extends Component {
  state = { isOpen: null };

  shouldComponentUpdate({ isAlone, onProduce }, { isOpen }) {
    return isAlone !== this.props.isAlone || onProduce !== this.props.onProduce || isOpen !== this.state.isOpen;
  }

  /** The only hit of a search is open from the start. */
  render({ record, isAlone, onProduce }, { isOpen }) {
    const [day, time, fraction] = localParts(record.timestamp);
    const open = isOpen ?? isAlone;
    return h("details", { class: "record", open, onToggle: (event) => this.setState({ isOpen: event.target.open }) },
      h("summary", { class: "record-line" },
        h("span", null, record.timestamp < 0 ? quiet("no time") : [quiet(day), ` ${time}`, quiet(fraction)]),
        h("span", { class: "number", "data-title": "partition" }, record.partition),
        h("span", { class: "number", "data-title": "offset" }, record.offset),
        h("span", { class: "mono key" }, preview(record, "key")),
        h("span", { class: "mono value" }, outcome(record), preview(record, "value"))),
      open && h(Body, { record, onProduce }));
  }
}
