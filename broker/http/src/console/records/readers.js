// The two ways to read records: a search that continues by its cursor, and a live tail.

import { ask, at, send, withQuery } from "../shared/api.js";
import { refresh } from "../shared/store.js";

export const ROWS_MAX = 1000;
/** Large records reach this bound, in characters, before the bound of rows. */
const TEXT_MAX = 64_000_000;
/** A search pauses after this many further records, since the user has enough to look at. */
const BATCH = 100;
/** A tail is drawn at most this often. */
const DRAW_MS = 250;

const textSize = (value) => (typeof value === "string" ? value.length
  : Object.values(value ?? {}).reduce((size, part) => size + textSize(part), 0));

class Reader {
  /** The records in the order of their arrival. */
  rows = [];
  /** The number of records that have left `rows` to make room. */
  dropped = 0;
  size = 0;
  cursor = null;
  isRunning = false;
  isDone = false;
  error = null;
  unreachable = [];
  /** The last ranges that retention has deleted, or that the broker could not read. */
  gaps = [];

  constructor(topic, query, onChange) {
    Object.assign(this, { topic, query, onChange });
  }

  async start() {
    this.pending = new AbortController();
    const { signal } = this.pending;
    Object.assign(this, { isRunning: true, error: null });
    this.onChange();
    const error = await this.run(signal).then(() => null, (failure) => failure);
    if (signal.aborted) return;
    this.error = error?.message;
    this.stop();
    // The login, a permission or the topic may be gone, and the rest of the page must show that too.
    if (error) refresh();
  }

  stop() {
    this.pending?.abort();
    this.isRunning = false;
    this.onChange();
  }

  add(record) {
    this.rows.push(record);
    this.size += textSize(record);
    while (this.rows.length > ROWS_MAX || (this.size > TEXT_MAX && this.rows.length > 1)) {
      this.size -= textSize(this.rows.shift());
      this.dropped += 1;
    }
  }

  note({ unreachable = [], skipped = [] }) {
    Object.assign(this, { unreachable, gaps: [...this.gaps, ...skipped].slice(-10) });
  }
}

export class Search extends Reader {
  read = { records: 0, bytes: 0 };
  /** The offsets that have been read, as { from, to } by partition. */
  ranges = new Map();
  remaining = null;

  async run(signal) {
    for (let found = 0; found < BATCH;) {
      const query = { ...this.query, limit: BATCH - found, cursor: this.cursor };
      const answer = await ask(withQuery(at`topics/${this.topic}/records`, query), { signal });
      if (signal.aborted) return;
      this.take(answer);
      found += answer.records.length;
      // At the end, a cursor remains only to retry unreachable partitions. That is left to the user.
      if (answer.stopped === "end" || this.isDone) return;
      this.onChange();
    }
  }

  take(answer) {
    answer.records.forEach((record) => this.add(record));
    this.note(answer);
    this.read = { records: this.read.records + answer.read.records, bytes: this.read.bytes + answer.read.bytes };
    for (const { partition, from, to } of answer.read.partitions) {
      const before = this.ranges.get(partition) ?? { from, to };
      this.ranges.set(partition, { from: Math.min(from, before.from), to: Math.max(to, before.to) });
    }
    Object.assign(this, { cursor: answer.cursor, remaining: answer.remaining, isDone: answer.cursor === null });
  }
}

/** Yields the server-sent events of a response. EventSource would hide the status and message of a refusal. */
export async function* events(response) {
  const reader = response.body.pipeThrough(new TextDecoderStream()).getReader();
  let rest = "";
  for (;;) {
    const { done, value } = await reader.read().catch(() => ({ done: true }));
    if (done) return;
    const blocks = (rest + value).split("\n\n");
    rest = blocks.pop();
    for (const block of blocks) {
      yield Object.fromEntries(block.split("\n").map((line) => line.match(/^([^:]*):? ?(.*)$/s).slice(1)));
    }
  }
}

export class Tail extends Reader {
  isConnected = false;

  async run(signal) {
    this.isConnected = false;
    const headers = this.cursor ? { "last-event-id": this.cursor } : {};
    const response = await send(withQuery(at`topics/${this.topic}/tail`, this.query), { signal, headers });
    this.isConnected = true;
    this.onChange();
    // Not every record has an id. It is shown once an id covers it, so that a resumed tail does not repeat it.
    const uncovered = [];
    for await (const { event, id, data } of events(response)) {
      if (signal.aborted) return;
      if (event === "record") uncovered.push(JSON.parse(data));
      if (id) uncovered.splice(0).forEach((record) => this.add(record));
      this.cursor = id ?? this.cursor;
      if (event === "notice") this.note(JSON.parse(data));
      if (event === "end") throw new Error(`The tail has ended: ${JSON.parse(data).message}`);
      this.timer ??= setTimeout(() => {
        this.timer = null;
        this.onChange();
      }, DRAW_MS);
    }
    throw new Error("The connection to the broker has ended.");
  }
}
