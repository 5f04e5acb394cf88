// Runs `millrace dev` for a test. index.d.ts documents the interface. Both `import` and `require` can load CommonJS.

"use strict";

const { spawn } = require("node:child_process");
const http = require("node:http");
const { createInterface } = require("node:readline");
const { text } = require("node:stream/consumers");
// Tests may replace the global timers by fake ones.
const { setTimeout, clearTimeout } = require("node:timers");
const { BINARY, MISSING } = require("./binary.js");

const LOG_CHARACTERS = 1 << 16;
const WAIT_MS = 30_000;
// The differences from Kafka of which this process has warned.
const warned = new Set();

class MillraceError extends Error {
  name = "MillraceError";
}

function flags({ brokers = 1, topics = [], settings = {}, strict = false, ...unknown }) {
  const [name] = Object.keys(unknown);
  if (name) throw new TypeError(`unknown option ${name}: use brokers, topics, settings, strict, binary or timeoutMs`);
  const pairs = (values, sign) => Object.entries(values).map((pair) => pair.join(sign));
  const names = typeof topics === "string" || Array.isArray(topics) ? [topics].flat() : pairs(topics, ":");
  return [
    `--brokers=${brokers}`,
    ...(strict ? ["--strict"] : []),
    ...names.map((topic) => `--topic=${topic}`),
    ...pairs(settings, "=").map((setting) => `--set=${setting}`),
  ];
}

class Millrace {
  #child;
  #ended;
  #timeoutMs;
  #log = "";

  static async start({ binary = BINARY, timeoutMs = 60_000, ...options } = {}) {
    if (MISSING && binary === BINARY) throw new MillraceError(MISSING);
    // The input closes even if this process is killed, and the brokers then remove their data.
    // Ctrl-C must not reach them, since clients still close after it.
    const child = spawn(binary, ["dev", "--exit-with-stdin", ...flags(options)], { detached: true });
    const cluster = new Millrace(child, timeoutMs);
    try {
      const { data_dir: dataDir, ...addresses } = JSON.parse(await cluster.#readyLine());
      return Object.assign(cluster, addresses, { dataDir, bootstrapServers: addresses.bootstrap.split(",") });
    } catch (cause) {
      await cluster.stop();
      throw new MillraceError(`millrace dev did not start: ${cause.message}\n${cluster.log()}`, { cause });
    }
  }

  constructor(child, timeoutMs) {
    if (!child?.stderr) throw new TypeError("use `await Millrace.start(options)` instead of `new Millrace`");
    this.#child = child;
    this.#timeoutMs = timeoutMs;
    this.#ended = new Promise((resolve) => {
      child.on("error", resolve).on("close", (code, signal) => resolve(new Error(`it ended with ${signal ?? code}`)));
    });
    child.stderr.setEncoding("utf8").on("data", (more) => (this.#log = (this.#log + more).slice(-LOG_CHARACTERS)));
    // A test that forgets `stop` must still end. During a start or a stop, a timer keeps the event loop alive.
    for (const handle of [child, ...child.stdio]) handle.unref();
  }

  #readyLine() {
    let timer;
    return new Promise((resolve, reject) => {
      timer = setTimeout(reject, this.#timeoutMs, new Error(`not ready after ${this.#timeoutMs} ms; raise timeoutMs`));
      createInterface({ input: this.#child.stdout }).once("line", resolve);
      this.#ended.then(reject);
    }).finally(() => clearTimeout(timer));
  }

  async stop() {
    const timer = setTimeout(() => this.#child.kill("SIGKILL"), Math.max(this.#timeoutMs, 60_000));
    this.#child.stdin.destroy();
    await this.#ended;
    clearTimeout(timer);
    for (const warning of this.#log.match(/Unlike Millrace, .*? follows Kafka\./g) ?? []) {
      if (!warned.has(warning)) process.emitWarning(warning, "MillraceWarning");
      warned.add(warning);
    }
  }

  [Symbol.asyncDispose]() {
    return this.stop();
  }

  log() {
    return this.#log;
  }

  addFault({ delayMs, transactionalId, ...fault }) {
    return this.#call("POST", "/faults", { delay_ms: delayMs, transactional_id: transactionalId, ...fault });
  }

  waitForFault(id, { timeoutMs = WAIT_MS, ...condition } = {}) {
    return this.#call("POST", `/faults/${id}/wait`, { ...condition, timeout_ms: timeoutMs });
  }

  async waitForGroup(id, { timeoutMs = WAIT_MS, ...condition } = {}) {
    await this.#call("POST", `/groups/${encodeURIComponent(id)}/wait`, { ...condition, timeout_ms: timeoutMs });
  }

  async moveLeader(topic, partition, broker) {
    const route = `/topics/${encodeURIComponent(topic)}/partitions/${partition}/leader`;
    return (await this.#call("POST", route, { broker })).leader;
  }

  faults() {
    return this.#call("GET", "/faults");
  }

  async removeFault(id) {
    await this.#call("DELETE", `/faults/${id}`);
  }

  async clearFaults() {
    await this.#call("DELETE", "/faults");
  }

  async stopBroker(id) {
    await this.#call("POST", `/brokers/${id}/stop`);
  }

  async startBroker(id) {
    await this.#call("POST", `/brokers/${id}/start`);
  }

  async killBroker(id) {
    await this.#call("POST", `/brokers/${id}/kill`);
  }

  async pauseBroker(id) {
    await this.#call("POST", `/brokers/${id}/pause`);
  }

  async resumeBroker(id) {
    await this.#call("POST", `/brokers/${id}/resume`);
  }

  // Unlike `fetch`, an agent of its own ignores the proxy of the environment.
  async #call(method, route, body) {
    const headers = { "content-type": "application/json" };
    const response = await new Promise((resolve, reject) => {
      const options = { method, headers, agent: false, timeout: this.#timeoutMs + (body?.timeout_ms ?? 0) };
      const request = http.request(this.control + route, options, resolve);
      request.on("timeout", () => request.destroy(new Error("timed out")));
      request.on("error", (cause) => {
        reject(new MillraceError(`millrace dev does not answer: ${cause.message}\n${this.log()}`, { cause }));
      });
      request.end(JSON.stringify(body));
    });
    const answer = await text(response);
    if (response.statusCode >= 400) throw new MillraceError(`${method} ${route}: ${response.statusCode} ${answer}`);
    return answer ? JSON.parse(answer) : undefined;
  }
}

module.exports = { BINARY, Millrace, MillraceError };
