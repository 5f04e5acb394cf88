// The console: shows the data of the admin interface that serves it, and sends changes to it.

const REFRESH_MS = 5000;
/** The most rows of a list that are shown; the filter finds the others. */
const ROWS_MAX = 500;

const view = document.getElementById("view");
const dialog = document.getElementById("dialog");
/** The text in each filter, by the key of its list. */
const filters = {};
/** Whether the user has opened or closed an explanation, by its id. A refresh keeps that. */
const opened = {};

/** Creates an element. Children are elements or text, never markup; `on` has its event listeners. */
function el(name, { on = {}, ...attributes } = {}, ...children) {
  const element = document.createElement(name);
  for (const [key, value] of Object.entries(attributes)) {
    if (value !== undefined && value !== false) element.setAttribute(key, value === true ? "" : value);
  }
  for (const [event, listener] of Object.entries(on)) element.addEventListener(event, listener);
  element.append(...children.flat(Infinity).filter((child) => child !== null && child !== undefined));
  return element;
}

/** Sends a request to the interface. An error has the broker's message. */
async function ask(path, { method = "GET", body, signal } = {}) {
  const headers = body === undefined ? {} : { "content-type": "application/json" };
  const response = await fetch(`api/v1/${path}`, { method, headers, signal, body: body && JSON.stringify(body) });
  const text = await response.text();
  if (response.ok) return text ? JSON.parse(text) : null;
  let message = `${response.status} ${response.statusText}`;
  try {
    message = JSON.parse(text).message;
  } catch {
    // The response does not come from the broker itself, so only its status is shown.
  }
  throw new Error(message);
}

const count = (number) => (number === null || number === undefined ? "unknown" : number.toLocaleString("en"));
const bytes = (number) => {
  const units = ["B", "kB", "MB", "GB", "TB", "PB"];
  let unit = 0;
  while (number >= 1000 && unit < units.length - 1) [number, unit] = [number / 1000, unit + 1];
  return `${unit === 0 ? number : number.toFixed(1)} ${units[unit]}`;
};
const plural = (number, word) => `${count(number)} ${word}${number === 1 ? "" : "s"}`;

/** Creates a table. A column has a title, and "number" if its cells are numbers; a cell is text or an element. */
function table(columns, rows, empty) {
  if (rows.length === 0) return el("p", { class: "quiet" }, empty);
  const kind = (at) => (columns[at][1] === "number" ? { class: "number" } : {});
  const head = columns.map(([title], at) => el("th", { scope: "col", ...kind(at) }, title));
  const body = rows.map((row) => el("tr", {}, row.map((cell, at) => el("td", kind(at), cell))));
  return el("div", { class: "wide" }, el("table", {}, el("thead", {}, el("tr", {}, head)), el("tbody", {}, body)));
}

/** Creates a section with a title, and its actions beside it. */
const section = (title, actions, ...content) =>
  el("section", {}, el("div", { class: "bar" }, el("h2", {}, title), actions), content);

/** Creates a list with a filter by name. */
function filtered(key, title, actions, columns, items, name, row, empty) {
  const wanted = (filters[key] ?? "").toLowerCase();
  const found = items.filter((item) => name(item).toLowerCase().includes(wanted));
  const input = el("input", {
    id: `filter-${key}`, type: "search", placeholder: "Filter by name", "aria-label": `Filter ${title.toLowerCase()}`, value: filters[key] ?? "",
    on: { input: (event) => { filters[key] = event.target.value; draw(); } },
  });
  const rest = found.length > ROWS_MAX ? el("p", { class: "quiet" }, `${count(ROWS_MAX)} of ${count(found.length)} are shown.`) : null;
  const rows = found.slice(0, ROWS_MAX).map(row);
  const none = wanted && items.length > 0 ? `No name has “${filters[key]}” in it.` : empty;
  return section(title, [items.length > 10 || wanted ? input : null, actions], table(columns, rows, none), rest);
}

const topicLink = (name) => el("a", { id: `topic-${name}`, href: `#/topics/${encodeURIComponent(name)}` }, name);
const groupLink = (id) => el("a", { id: `group-${id}`, href: `#/groups/${encodeURIComponent(id)}` }, id);

// The views. Each has a function that loads its data, and one that shows it.

const overview = {
  title: () => "Overview",
  load: async (_, signal) => {
    const paths = ["topics?internal=true", "groups", "log-dirs"];
    const [topics, groups, logDirs] = await Promise.all(paths.map((path) => ask(path, { signal })));
    topics.sort((a, b) => a.internal - b.internal);
    return { topics, groups, logDirs };
  },
  show: ({ topics, groups, logDirs }, cluster) => {
    const state = (broker) => {
      if (broker.id === cluster.broker_id) return el("span", { class: "good" }, "this broker");
      return broker.session?.up ? el("span", { class: "good" }, "reachable") : el("span", { class: "bad" }, "unreachable");
    };
    const address = (broker) => (broker.host === null ? "unknown" : `${broker.host}:${broker.port}`);
    const brokers = cluster.brokers.map((broker) => [String(broker.id), address(broker), broker.rack ?? "", state(broker)]);
    const disk = logDirs.map((dir) => {
      const room = dir.total_bytes === null ? "" : `, ${bytes(dir.usable_bytes)} of ${bytes(dir.total_bytes)} free on the disk`;
      return el("p", { class: "quiet" }, `Broker ${cluster.broker_id} stores ${bytes(dir.used_bytes)} of records in ${dir.path}${room}.`);
    });
    const create = el("button", { id: "create", type: "button", on: { click: createTopic } }, "New topic");
    const topic = (topic) => [topicLink(topic.name), count(topic.partitions), count(topic.replication_factor), topic.internal ? "internal" : ""];
    const group = (group) => [groupLink(group.id), group.state, group.protocol_type, group.group_type];
    const unknown = groups.unknown.length > 0 ? el("p", { class: "bad" }, `Some groups are unknown: ${groups.unknown[0].reason}`) : null;
    return [
      section("Brokers", null, table([["Broker"], ["Address"], ["Rack"], ["State"]], brokers, "There is none."), disk),
      filtered("topics", "Topics", create, [["Name"], ["Partitions", "number"], ["Replicas", "number"], [""]], topics, (topic) => topic.name, topic, "There is no topic yet."),
      filtered("groups", "Consumer groups", null, [["Group"], ["State"], ["Kind"], ["Protocol"]], groups.groups, (group) => group.id, group, "No consumer has joined a group yet."),
      unknown,
    ];
  },
};

const duration = (seconds) => (seconds < 90 ? `${seconds} s` : seconds < 5400 ? `${Math.round(seconds / 60)} min` : `${(seconds / 3600).toFixed(1)} h`);

/** Names the aim of an operation. */
const aim = ({ kind, broker, with: other, replicas }) =>
  [kind, broker === null ? "" : ` broker ${broker}`, other === null ? "" : ` by broker ${other}`, replicas === null ? "" : ` to ${plural(replicas, "replica")}`].join("");

/** Shows how far an operation is, and what it waits for. */
function progress({ kind, state, moved, progress }) {
  if (state !== "running") return kind === "drain" ? state : `${state}, ${plural(moved, "partition")} moved`;
  if (progress === null) return "in progress, no report yet";
  const left = progress.partitions_left;
  const cause = progress.waits_for === null ? null : el("p", { class: "bad" }, progress.waits_for);
  if (kind === "drain") return [left === 0 ? "drained" : `${plural(left, "leadership")} to hand over`, cause];
  const time = progress.seconds_left ? `, ${duration(progress.seconds_left)} left` : "";
  const text = `${count(moved)} of ${plural(moved + left, "partition")} moved, ${bytes(progress.bytes_left)} to copy${time}`;
  return [el("progress", { max: Math.max(moved + left, 1), value: moved, "aria-label": "Partitions moved" }), text, cause];
}

const clusterView = {
  title: () => "Cluster",
  load: (_, signal) => ask("cluster/status", { signal }),
  show: (status) => {
    const broker = (broker) => [
      String(broker.id), broker.address ?? "unknown", broker.peer_address ?? "", broker.rack ?? "",
      [broker.role, broker.acceptor ? "acceptor" : null].filter(Boolean).join(", "), broker.state,
      el("span", { class: broker.reachable ? "good" : "bad" }, broker.reachable ? "yes" : "no"), broker.gossip ?? "",
      count(broker.leaderships), count(broker.replicas),
      broker.load ? bytes(broker.load.stored_bytes) : "", broker.load ? `${bytes(broker.load.bytes_per_second)}/s` : "",
    ];
    const columns = [["Broker"], ["Address"], ["Peer address"], ["Rack"], ["Role"], ["State"], ["Reachable"], ["Gossip"], ["Leads", "number"], ["Replicas", "number"], ["Stored", "number"], ["Writes", "number"]];
    const cancel = (operation) => el("button", { id: `cancel-${operation.number}`, class: "plain", type: "button", "aria-label": `Cancel operation ${operation.number}`, on: { click: () => cancelOperation(operation) } }, "cancel");
    const operation = (operation) => [String(operation.number), aim(operation), progress(operation), operation.state === "running" ? cancel(operation) : ""];
    const operations = [...status.operations, ...[...status.ended_operations].reverse()];
    const upgrade = status.outdated_brokers.length > 0 ? `these brokers are not upgraded: ${status.outdated_brokers.join(", ")}` : "`millrace cluster finalize` ends the upgrade";
    return [
      el("h1", {}, "Cluster"),
      el("p", { class: "quiet" }, sentence(`Feature level ${status.feature_level} is ${status.finalized ? "finalized" : `in use; ${upgrade}`}.`)),
      status.majority_reachable ? null : el("p", { class: "bad" }, "No majority of the acceptors is reachable, so topics, settings and brokers cannot change."),
      status.open ? null : el("p", { class: "bad" }, "The cluster serves no client until a majority of its founders has joined."),
      section("Brokers", null, table(columns, status.brokers.map(broker), "There is none.")),
      section("Operations", null, table([["Number"], ["Aim"], ["Progress"], [""]], operations.map(operation), "There has been none.")),
    ];
  },
};

/** Shows a sentence of the broker as text, with the parts between backticks as code. */
const sentence = (text) => text.split("`").map((part, at) => (at % 2 === 1 ? el("code", {}, part) : part));

/** Shows why partitions are not healthy. The worst one is open at first. */
function health({ topic, counts, partitions, notes }) {
  const ill = partitions.filter((partition) => partition.health !== "healthy");
  const total = Object.entries(counts).reduce((sum, [health, number]) => (health === "healthy" ? sum : sum + number), 0);
  const explanation = ({ partition, health, summary, findings, advice }, at) => {
    const id = `explain-${topic}-${partition}`;
    const head = el("summary", { id }, el("span", { class: health === "moving" ? undefined : "bad" }, `Partition ${partition} is ${health}.`), ` ${summary}`);
    const list = el("ul", {}, [...findings, ...advice].map((text) => el("li", {}, sentence(text))));
    return el("details", { open: opened[id] ?? at === 0, on: { toggle: (event) => { opened[id] = event.target.open; } } }, head, list);
  };
  const rest = total > ill.length ? el("p", { class: "quiet" }, `The worst ${count(ill.length)} of ${count(total)} are shown.`) : null;
  const content = ill.length === 0 ? el("p", { class: "good" }, "All partitions are healthy.") : ill.map(explanation);
  return section("Health", null, content, rest, notes.map((note) => el("p", { class: "quiet" }, note)));
}

const topicView = {
  title: (name) => name,
  load: async (name, signal) => {
    const path = `topics/${encodeURIComponent(name)}`;
    const [topic, partitions, explanation] = await Promise.all(["", "/partitions", "/explain"].map((part) => ask(path + part, { signal })));
    return { topic, partitions, explanation };
  },
  show: ({ topic, partitions, explanation }) => {
    const records = partitions.reduce((sum, { log_start_offset: from, high_watermark: to }) => (sum === null || to === null || from === null ? null : sum + to - from), 0);
    const replicas = (partition) => partition.replicas.flatMap((broker, at) => {
      const inSync = partition.in_sync_replicas.includes(broker);
      return [at > 0 ? ", " : "", el("span", inSync ? {} : { class: "bad" }, inSync ? String(broker) : `${broker} (behind)`)];
    });
    const row = (partition) => [
      String(partition.partition),
      partition.leader < 0 ? el("span", { class: "bad" }, "none") : String(partition.leader),
      el("span", {}, replicas(partition), partition.witness === null ? "" : `, witness ${partition.witness}`),
      count(partition.log_start_offset), count(partition.high_watermark),
      partition.damaged.length > 0 ? el("span", { class: "bad" }, "corrupt, waits for repair") : "",
    ];
    const change = (config) => el("button", { id: `set-${config.key}`, class: "plain", type: "button", "aria-label": `Change ${config.key}`, on: { click: () => changeSetting(topic.name, config) } }, "change");
    const setting = (config) => [config.key, config.value ?? "", config.source, config.read_only ? "" : change(config)];
    const remove = el("button", { id: "delete", class: "danger", type: "button", on: { click: () => deleteTopic(topic.name) } }, "Delete topic");
    return [
      el("div", { class: "bar" }, el("h1", {}, topic.name), topic.internal ? null : remove),
      el("p", { class: "quiet" }, `${plural(topic.partitions, "partition")}, ${plural(topic.replication_factor, "replica")} of each, ${records === null ? "an unknown number of records" : plural(records, "record")}`),
      health(explanation),
      section("Partitions", null, table([["Partition"], ["Leader"], ["Replicas"], ["First offset", "number"], ["End", "number"], [""]], partitions.map(row), "There is none.")),
      filtered("settings", "Settings", null, [["Setting"], ["Value"], ["Set by"], [""]], topic.configs, (config) => config.key, setting, "There is none."),
    ];
  },
};

const groupView = {
  title: (id) => id,
  load: (id, signal) => ask(`groups/${encodeURIComponent(id)}`, { signal }),
  show: (group) => {
    const member = (member) => [member.client_id, member.client_host, member.instance_id ?? "", member.id];
    const offset = (row) => [topicLink(row.topic), String(row.partition), count(row.offset), count(row.high_watermark), count(row.lag)];
    return [
      el("h1", {}, group.id),
      el("p", { class: "quiet" }, `${group.state}, ${plural(group.members.length, "member")}, ${group.total_lag === null ? "unknown lag" : `${plural(group.total_lag, "record")} behind`}`),
      section("Committed offsets", null, table([["Topic"], ["Partition"], ["Next offset", "number"], ["End", "number"], ["Lag", "number"]], group.offsets.map(offset), "The group has no committed offsets.")),
      section("Members", null, table([["Client"], ["Host"], ["Instance"], ["Member id"]], group.members.map(member), "The group has no members.")),
    ];
  },
};

// Dialogs. Each requests a change, and shows the broker's error if the change fails.

/** Shows a form; `submit` receives its values, and throws an error to show. */
function form(title, text, fields, action, submit, danger = false) {
  const why = el("p", { class: "bad", role: "alert" });
  const inputs = fields.map(([name, label, attributes]) => [name, el("input", { name, autocomplete: "off", ...attributes }), label]);
  const button = el("button", { type: "submit", class: danger ? "danger" : undefined }, action);
  const send = async (event) => {
    event.preventDefault();
    [button.disabled, why.textContent] = [true, ""];
    try {
      await submit(Object.fromEntries(inputs.map(([name, input]) => [name, input.value])));
      dialog.close();
      refresh();
    } catch (error) {
      why.textContent = error.message;
    }
    button.disabled = false;
  };
  const cancel = el("button", { type: "button", on: { click: () => dialog.close() } }, "Cancel");
  const labels = inputs.map(([, input, label]) => el("label", {}, el("span", {}, label), input));
  dialog.replaceChildren(el("form", { on: { submit: send } }, el("h2", { id: "dialog-title" }, title), text ? el("p", {}, text) : null, labels, why, el("div", { class: "choices" }, cancel, button)));
  dialog.showModal();
}

function createTopic() {
  const number = { type: "number", min: 1, placeholder: "the broker's default" };
  const fields = [["name", "Name", { required: true }], ["partitions", "Partitions", number], ["replicas", "Replicas of each", number]];
  form("New topic", null, fields, "Create", async ({ name, partitions, replicas }) => {
    const body = { name };
    if (partitions) body.partitions = Number(partitions);
    if (replicas) body.replication_factor = Number(replicas);
    await ask("topics", { method: "POST", body });
    location.hash = `#/topics/${encodeURIComponent(name)}`;
  });
}

function changeSetting(topic, { key, value, source }) {
  const text = source === "topic" ? "Leave it empty to use the broker's value." : null;
  form(key, text, [["value", "Value", { value: value ?? "" }]], "Change", ({ value }) =>
    ask(`topics/${encodeURIComponent(topic)}`, { method: "PATCH", body: { configs: { [key]: value === "" ? null : value } } }));
}

function deleteTopic(name) {
  form(`Delete ${name}?`, "All its records will be deleted. This cannot be undone.", [["typed", "Type the topic's name to confirm", { required: true }]], "Delete", async ({ typed }) => {
    if (typed !== name) throw new Error(`This is not ${name}.`);
    await ask(`topics/${encodeURIComponent(name)}`, { method: "DELETE" });
    location.hash = "#/";
  }, true);
}

function cancelOperation(operation) {
  const text = operation.kind === "drain" ? "The broker may lead partitions again." : "Finished moves stay, and the others return to their brokers.";
  form(`End operation ${operation.number} (${aim(operation)})?`, text, [], "End it", () => ask(`cluster/operations/${operation.number}`, { method: "DELETE" }), true);
}

// The current view, and its refresh.

let shown = { view: overview, name: null, cluster: null, data: null, text: null };
let pending = new AbortController();
let timer = null;

/** Shows the loaded data, and keeps the focus. */
function draw() {
  const focused = document.activeElement;
  const [id, selection] = [focused?.id, focused instanceof HTMLInputElement && focused.type === "search" ? focused.selectionStart : null];
  view.replaceChildren(...shown.view.show(shown.data, shown.cluster).flat().filter((part) => part !== null));
  const again = id && id !== "view" && view.querySelector(`#${CSS.escape(id)}`);
  if (!again) return;
  again.focus({ preventScroll: true });
  if (selection !== null) again.setSelectionRange(selection, selection);
}

function showState(text, kind) {
  const state = document.getElementById("state");
  if (state.textContent !== text) state.textContent = text;
  state.className = kind;
}

/** Loads the data of the current view, and shows it if it has changed. */
async function refresh() {
  pending.abort();
  pending = new AbortController();
  clearTimeout(timer);
  const { signal } = pending;
  try {
    const [cluster, data] = await Promise.all([ask("cluster", { signal }), shown.view.load(shown.name, signal)]);
    document.getElementById("cluster").textContent = `cluster ${cluster.cluster_id}, by broker ${cluster.broker_id}`;
    const text = JSON.stringify([cluster, data]);
    if (text !== shown.text) {
      Object.assign(shown, { cluster, data, text });
      draw();
    }
    view.classList.remove("stale");
    showState("up to date", "good");
  } catch (error) {
    if (signal.aborted) return;
    const lost = error instanceof TypeError;
    if (shown.data === null) view.replaceChildren(el("p", { class: "bad" }, lost ? "The broker does not answer." : error.message));
    view.classList.toggle("stale", shown.data !== null);
    showState(lost ? "the broker does not answer; trying again" : error.message, "bad");
  }
  if (!document.hidden) timer = setTimeout(refresh, REFRESH_MS);
}

function navigate() {
  const [, kind, name] = location.hash.match(/^#\/(topics|groups)\/(.+)$/) ?? [];
  const chosen = { topics: topicView, groups: groupView }[kind] ?? (location.hash === "#/cluster" ? clusterView : overview);
  shown = { view: chosen, name: name ? decodeURIComponent(name) : null, cluster: null, data: null, text: null };
  document.title = `${chosen.title(shown.name)} · Millrace`;
  view.replaceChildren(el("p", { class: "quiet" }, "Loading"));
  view.focus({ preventScroll: true });
  scrollTo(0, 0);
  refresh();
}

addEventListener("hashchange", navigate);
document.addEventListener("visibilitychange", () => (document.hidden ? clearTimeout(timer) : refresh()));
navigate();
