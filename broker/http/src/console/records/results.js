// The records of one search or tail, with a line that says how far it is.

import { Component, h } from "../vendor/preact.mjs";
import { bytes, capitalized, count, plural } from "../shared/format.js";
import { Empty, Note, button, download } from "../shared/parts.js";
import { ROWS_MAX, Search, Tail } from "./readers.js";
import { Row, keyWidth } from "./row.js";

function searchStatus({ rows, dropped, read, remaining, isRunning, isDone }) {
  const end = isDone ? "Nothing is left to read." : remaining === null ? "" : `${count(remaining)} left to read.`;
  return [
    h("strong", null, isRunning ? "Searching: " : "", plural(rows.length + dropped, "record")),
    ` found. ${count(read.records)} read (${bytes(read.bytes)}). ${end}`,
    dropped > 0 && ` The first ${count(dropped)} are no longer shown.`,
  ];
}

function tailStatus({ rows, dropped, isRunning, isConnected }) {
  const isLive = isRunning && isConnected;
  return [
    h("span", { class: isLive ? "badge good" : "badge" }, isLive ? "live" : isRunning ? "connecting" : "paused"),
    ` ${plural(rows.length + dropped, "record")} received.`,
    dropped > 0 && ` ${count(dropped)} skipped: at most the newest ${count(ROWS_MAX)} are kept.`,
  ];
}

function problems({ error, unreachable, gaps }) {
  const partitionsOf = (reason) => unreachable.filter((one) => one.reason === reason).map((one) => one.partition);
  const notRead = (reason) => `Not read: partition ${partitionsOf(reason).join(", ")}. ${capitalized(reason)}`;
  return [
    error && h(Note, { tone: "bad" }, capitalized(error)),
    [...new Set(unreachable.map(({ reason }) => reason))].map((reason) => h(Note, null, notRead(reason))),
    gaps.map(({ partition, from, to, reason }) =>
      h(Note, null, `Offsets ${from} to ${to - 1} of partition ${partition} were passed over: ${reason}`)),
  ];
}

function offsetsRead(ranges) {
  const read = [...ranges].filter(([, { from, to }]) => to > from).sort(([a], [b]) => a - b);
  return read.length > 0 && h("details", { class: "ranges" }, h("summary", null, "Offsets read"),
    h("ul", null,
      read.map(([partition, { from, to }]) => h("li", null, `Partition ${partition}: ${from} to ${to - 1}`))));
}

/** Reads for as long as it is shown. A new query needs a new instance, by its `key`. */
export class Results extends Component {
  constructor(properties) {
    super(properties);
    const { topic, query, isTail } = properties;
    this.reader = new (isTail ? Tail : Search)(topic, query, () => this.forceUpdate());
  }

  componentDidMount() {
    this.reader.start();
  }

  componentWillUnmount() {
    this.reader.stop();
  }

  render({ topic, isTail, onProduce }) {
    const { reader } = this;
    const { rows, isRunning, isDone } = reader;
    const [stop, resume] = isTail ? ["Pause", "Resume"] : ["Stop", "Continue"];
    const toggle = () => (isRunning ? reader.stop() : reader.start());
    const save = () => download(`${topic}.jsonl`, rows.map((record) => `${JSON.stringify(record)}\n`).join(""));
    const isAlone = isDone && rows.length === 1;
    const row = (record) => h(Row, { key: `${record.partition} ${record.offset}`, record, isAlone, onProduce });
    const style = { "--key-characters": String(keyWidth(rows)) };
    const none = isTail ? "New records appear here." : isDone ? "There is no such record." : "No record so far.";
    return h("div", { class: "results", "aria-busy": isRunning && !isTail },
      h("div", { class: "bar" },
        h("p", { class: "progress-line", role: isTail ? undefined : "status" },
          isTail ? tailStatus(reader) : searchStatus(reader)),
        h("div", { class: "actions" },
          !isDone && button(isRunning ? stop : resume, toggle),
          button("Download", save, { disabled: rows.length === 0 }))),
      problems(reader),
      rows.length === 0 ? h(Empty, null, none) : h("div", { class: "records", style },
        h("div", { class: "record-line titles", "aria-hidden": true },
          ["Time", "Partition", "Offset", "Key", "Value"].map((title, at) =>
            h("span", { class: at === 1 || at === 2 ? "number" : undefined }, title))),
        (isTail ? rows.toReversed() : rows).map(row)),
      !isTail && h("div", { class: "bar foot" }, offsetsRead(reader.ranges),
        !isDone && !isRunning && rows.length > 0 && button("More records", toggle)));
  }
}
