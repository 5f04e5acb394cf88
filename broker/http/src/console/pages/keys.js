// The keys or the locks of a store, by prefix and in pages.

import { Component, h } from "../vendor/preact.mjs";
import { addKey, deleteKey, editKey, releaseLock } from "../dialogs/keys.js";
import { events } from "../records/readers.js";
import { preview } from "../records/row.js";
import { changed, go, linkTo, parameters, setParameters } from "../shared/address.js";
import { at, send, withQuery } from "../shared/api.js";
import { binaryBytes, duration, isKnown, plural } from "../shared/format.js";
import { Card, Loaded, Meter, button, mono, quiet, rowAction, tag } from "../shared/parts.js";
import { read, reload } from "../shared/store.js";
import { PAGE_ROWS, Table } from "../shared/table.js";

const TICK_MS = 500;
const RETRY_MS = 5000;
const PREVIEW_CHARACTERS = 120;

/** Loads `list` again after changes that the watch at `path` reports. Without a watch, the usual refresh remains. */
class Live extends Component {
  retryAt = 0;

  componentDidMount() {
    this.timer = setInterval(() => this.tick(), TICK_MS);
  }

  componentWillUnmount() {
    clearInterval(this.timer);
    this.pending?.abort();
  }

  tick() {
    // A broker has few places for watches, and a browser few connections.
    if (document.hidden) this.pending?.abort();
    else if (!this.pending && performance.now() > this.retryAt) this.watch();
    this.isStale &&= !reload(this.props.list);
  }

  async watch() {
    const { path, list } = this.props;
    this.pending = new AbortController();
    try {
      const response = await send(`${path}&from=${list.data.next_revision}`, this.pending);
      this.setState({ isLive: true });
      for await (const { event } of events(response)) this.isStale ||= event === "change";
    } catch {
      // The list shows the errors that concern it too.
    }
    Object.assign(this, { pending: null, retryAt: performance.now() + RETRY_MS });
    this.setState({ isLive: false });
  }

  render(_, { isLive }) {
    return isLive && tag("live", "good");
  }
}

class Countdown extends Component {
  componentDidMount() {
    this.timer = setInterval(() => this.forceUpdate(), TICK_MS);
  }

  componentWillUnmount() {
    clearInterval(this.timer);
  }

  render({ lock }) {
    lock.endsAt ??= performance.now() + lock.remaining_ms;
    return duration(Math.max(lock.endsAt - performance.now(), 0) / 1000);
  }
}

function shown(entry, name) {
  const isCut = (entry[name] ?? entry[`${name}_base64`]).length > PREVIEW_CHARACTERS;
  return mono([preview(entry, name, PREVIEW_CHARACTERS), isCut && "…"]);
}

function columns(store, kind, mayWrite) {
  const isLock = ({ token }) => isKnown(token);
  const dialogs = (entry) => (isLock(entry) ? { Release: releaseLock } : { Edit: editKey, Delete: deleteKey });
  const actions = (entry) => Object.entries(dialogs(entry))
    .map(([title, open]) => rowAction(title, entry.key ?? entry.key_base64, () => open(store, entry)));
  const record = ({ revision: from }) =>
    h("a", { href: linkTo("topics", store.topic, { partition: store.partition, from, to: from + 1 }) }, from);
  const own = kind === "keys" ? [
    { title: "Key", cell: (entry) => [shown(entry, "key"), isLock(entry) && tag("lock", "info")] },
    { title: "Value", kind: "wide", cell: (entry) => shown(entry, "value") },
    { title: "Revision", kind: "number", cell: record },
  ] : [
    { title: "Lock", cell: (lock) => shown(lock, "key") },
    { title: "Holder", kind: "wide", cell: (lock) => shown(lock, "value") },
    { title: "Token", kind: "number", cell: ({ token }) => token },
    { title: "Time to live", kind: "number", cell: (lock) => duration(lock.ttl_ms / 1000) },
    { title: "Time left", kind: "number", cell: (lock) => h(Countdown, { lock }) },
  ];
  return [...own, mayWrite && { kind: "actions", cell: actions }];
}

function foot({ keys, bytes, max_bytes: most, cursor }) {
  const step = (text, to, disabled) => button(text, () => go(changed({ cursor: to })), { disabled });
  return h("div", { class: "bar foot" },
    h(Meter, { share: bytes / most, label: "Memory used", tone: bytes > 0.9 * most ? "bad" : "" }),
    quiet(`${plural(keys, "key")} in ${binaryBytes(bytes)} of ${binaryBytes(most)} of memory`),
    h("div", { class: "actions" }, (cursor || parameters().cursor) &&
      [step("First", null, !parameters().cursor), step("Next", cursor, !cursor)]));
}

/** `kind` is "keys" or "locks". */
export function Keys({ topic: { name, partitions }, kind, mayWrite }) {
  const { prefix = "", partition = "0", cursor } = parameters();
  const store = { topic: name, partition };
  const path = (route, more) => withQuery(at`topics/${name}/${route}`, { partition, prefix, ...more });
  const list = read(path(kind, { cursor, limit: PAGE_ROWS }), `${kind} of ${name}/${partition}`);
  const set = (parameter) => (event) => setParameters({ [parameter]: event.target.value, cursor: null });
  const tools = [
    h("input", {
      type: "search", placeholder: "Prefix", "aria-label": "Prefix", value: prefix, spellcheck: false,
      onInput: set("prefix"),
    }),
    partitions > 1 && h("select", { "aria-label": "Partition", value: partition, onChange: set("partition") },
      Array.from({ length: partitions }, (_, value) => h("option", { value }, `Partition ${value}`))),
    list.data && h(Live, { key: path("watch"), path: path("watch"), list }),
    h("div", { class: "actions" }, mayWrite && kind === "keys" && button("New key", () => addKey(store, prefix))),
  ];
  const where = cursor || list.data?.cursor ? " on this page" : prefix && ` that begin with “${prefix}”`;
  return h(Card, { tools }, h(Loaded, { from: list }, (page) => [
    h(Table, {
      columns: columns(store, kind, mayWrite), rows: page.entries, empty: `There are no ${kind}${where}.`,
      id: (entry) => `${entry.key_base64} ${entry.key}`,
    }),
    foot(page),
  ]));
}
