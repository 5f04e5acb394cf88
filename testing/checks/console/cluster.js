// Real brokers for the check, started by testing/checks/brokers.py.

import assert from "node:assert/strict";
import { execFile, spawn } from "node:child_process";
import { once } from "node:events";
import { createInterface } from "node:readline";
import { setTimeout as pause } from "node:timers/promises";
import { fileURLToPath } from "node:url";
import { promisify } from "node:util";
import { request } from "playwright-core";

export const DEADLINE_MS = 90_000;

/** Polls `condition` until it returns a true value. */
export async function until(what, condition) {
  for (const end = Date.now() + DEADLINE_MS; Date.now() < end; await pause(250)) {
    const found = await condition();
    if (found) return found;
  }
  throw new Error(`waited in vain for ${what}`);
}

export class Cluster {
  clients = [];

  static async start(binary, isSecured, size = 3, settings = []) {
    const script = fileURLToPath(new URL("../brokers.py", import.meta.url));
    const flags = ["--brokers", `${size}`, "--set", "schema.registry.enable=true", ...(isSecured ? ["--secure"] : [])];
    flags.push(...settings.flatMap((setting) => ["--set", setting]));
    const host = spawn("python3", [script, binary, ...flags], { stdio: ["pipe", "pipe", "inherit"] });
    const lines = createInterface({ input: host.stdout })[Symbol.asyncIterator]();
    const { value } = await lines.next();
    assert(value, "the brokers did not start");
    return Object.assign(await Cluster.at(binary, JSON.parse(value)), { host, lines });
  }

  /** Connects to running brokers. `facts` is the line that brokers.py prints. */
  static async at(binary, facts) {
    const url = facts.brokers[0].url;
    const extraHTTPHeaders = facts.login ? { authorization: `Basic ${btoa(facts.login.join(":"))}` } : {};
    const api = await request.newContext({ baseURL: `${url}/api/v1/`, extraHTTPHeaders, ignoreHTTPSErrors: true });
    return Object.assign(new Cluster(), facts, { binary, url, api });
  }

  /** Sends a request as the administrator, and returns its JSON. */
  async ask(method, path, data) {
    // Playwright reuses a connection after any pause, even while the broker closes it as idle.
    const headers = { connection: "close" };
    const response = await this.api.fetch(path, { method, data, headers, timeout: DEADLINE_MS });
    const text = await response.text();
    await this.validate(method, response);
    assert(response.ok(), `${method} ${path}: ${response.status()} ${text}`);
    return text ? JSON.parse(text) : null;
  }

  /** Hands a response to brokers.py, which compares it with the OpenAPI document when the cluster stops. */
  async validate(method, response) {
    const { pathname } = new URL(response.url());
    if (!/^\/(api|registry)\//.test(pathname)) return;
    // The browser keeps no body of a request that the page has cancelled.
    const text = response.status() === 204 ? "" : await response.text().catch(() => null);
    const line = [method, pathname, response.status(), response.headers()["content-type"] ?? "", text];
    if (text !== null && this.host?.stdin.writable) this.host.stdin.write(`${JSON.stringify(line)}\n`);
  }

  get environment() {
    const config = this.client_config ? { MILLRACE_CLIENT_CONFIG: this.client_config } : {};
    return { ...process.env, MILLRACE_BOOTSTRAP: this.brokers[0].bootstrap, ...config };
  }

  /** Runs a command of `millrace`, and returns its output. */
  async run(words, input = "") {
    const options = { env: this.environment, maxBuffer: 1 << 28 };
    const running = promisify(execFile)(this.binary, [...words, "--timeout", String(DEADLINE_MS / 1000)], options);
    running.child.stdin.end(input);
    return (await running).stdout;
  }

  produce(topic, records) {
    return this.run(["produce", topic, "--json-input"], records.map((record) => JSON.stringify(record)).join("\n"));
  }

  /** Starts kcat, which runs until the cluster stops. */
  kcat(words) {
    const settings = Object.entries(this.librdkafka).flatMap(([key, value]) => ["-X", `${key}=${value}`]);
    const client = spawn("kcat", [...settings, ...words], { stdio: ["pipe", "ignore", "pipe"] });
    client.log = "";
    client.stderr.on("data", (text) => { client.log += text; });
    this.clients.push(client);
    return client;
  }

  /** Kills or starts the broker with this id. */
  async tell(verb, id) {
    this.host.stdin.write(`${verb} ${id - 1}\n`);
    assert.equal((await this.lines.next()).value, "ok");
  }

  async stop() {
    for (const client of this.clients) client.kill("SIGKILL");
    await this.api.dispose();
    if (this.host?.exitCode !== null) return;
    this.host.stdin.end();
    const [code] = await once(this.host, "exit");
    if (code !== 0) process.exitCode = 1;
  }
}
