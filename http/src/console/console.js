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
/** The user and its permissions, as the broker has last reported them; null before a login. */
let session = null;

// The console hides actions for which the user has no permission. The broker checks each request anyway.
const mayOnCluster = (operation) => session?.cluster_operations.includes(operation) ?? false;
const mayOnTopic = (operation) => session?.topic_operations?.includes(operation) ?? false;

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

/** Sends a request to the interface. An error has the broker's message and the HTTP status. */
async function ask(path, { method = "GET", body, signal } = {}) {
  // This header is sent even without a token. It tells the broker not to make the browser ask for a password.
  const headers = { "x-csrf-token": session?.csrf_token ?? "none" };
  if (body !== undefined) headers["content-type"] = "application/json";
  const response = await fetch(`api/v1/${path}`, { method, headers, signal, body: body && JSON.stringify(body) });
  const text = await response.text();
  if (response.ok) return text ? JSON.parse(text) : null;
  let message = `${response.status} ${response.statusText}`;
  try {
    message = JSON.parse(text).message;
  } catch {
    // The response does not come from the broker itself, so only its status is shown.
  }
  throw Object.assign(new Error(message), { status: response.status });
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
    const paths = ["topics?internal=true", "groups", ...(mayOnCluster("DESCRIBE") ? ["log-dirs"] : [])];
    const [topics, groups, logDirs = []] = await Promise.all(paths.map((path) => ask(path, { signal })));
    topics.sort((a, b) => a.internal - b.internal);
    return { topics, groups, logDirs };
  },
  show: ({ topics, groups, logDirs }, cluster) => {
    const state = (broker) => {
      if (broker.id === cluster.broker_id) return el("span", { class: "good" }, "this broker");
      return broker.session?.up ? el("span", { class: "good" }, "reachable") : el("span", { class: "bad" }, "unreachable");
    };
    const address = (broker) => (broker.host === null ? "unknown" : `${broker.host}:${broker.port}`);
    const brokers = cluster?.brokers.map((broker) => [String(broker.id), address(broker), broker.rack ?? "", state(broker)]);
    const disk = logDirs.map((dir) => {
      const room = dir.total_bytes === null ? "" : `, ${bytes(dir.usable_bytes)} of ${bytes(dir.total_bytes)} free on the disk`;
      return el("p", { class: "quiet" }, `Broker ${cluster.broker_id} stores ${bytes(dir.used_bytes)} of records in ${dir.path}${room}.`);
    });
    const create = session.may_create_topics ? el("button", { id: "create", type: "button", on: { click: createTopic } }, "New topic") : null;
    const none = (kind, text) => (session.acls_enabled ? `There is no ${kind} that ${userName()} may see.` : text);
    const topic = (topic) => [topicLink(topic.name), count(topic.partitions), count(topic.replication_factor), topic.internal ? "internal" : ""];
    const group = (group) => [groupLink(group.id), group.state, group.protocol_type, group.group_type];
    const unknown = groups.unknown.length > 0 ? el("p", { class: "bad" }, `Some groups are unknown: ${groups.unknown[0].reason}`) : null;
    return [
      brokers ? section("Brokers", null, table([["Broker"], ["Address"], ["Rack"], ["State"]], brokers, "There is none."), disk) : null,
      filtered("topics", "Topics", create, [["Name"], ["Partitions", "number"], ["Replicas", "number"], [""]], topics, (topic) => topic.name, topic, none("topic", "There is no topic yet.")),
      filtered("groups", "Consumer groups", null, [["Group"], ["State"], ["Kind"], ["Protocol"]], groups.groups, (group) => group.id, group, none("group", "No consumer has joined a group yet.")),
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
    const operation = (operation) => [String(operation.number), aim(operation), progress(operation), operation.state === "running" && mayOnCluster("ALTER") ? cancel(operation) : ""];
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
    const parts = ["", "/partitions", ...(mayOnCluster("DESCRIBE") ? ["/explain"] : [])];
    const [topic, partitions, explanation] = await Promise.all(parts.map((part) => ask(path + part, { signal })));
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
    const setting = (config) => [config.key, config.value ?? "", config.source, config.read_only || !mayOnTopic("ALTER_CONFIGS") ? "" : change(config)];
    const remove = el("button", { id: "delete", class: "danger", type: "button", on: { click: () => deleteTopic(topic.name) } }, "Delete topic");
    return [
      el("div", { class: "bar" }, el("h1", {}, topic.name), topic.internal || !mayOnTopic("DELETE") ? null : remove),
      el("p", { class: "quiet" }, `${plural(topic.partitions, "partition")}, ${plural(topic.replication_factor, "replica")} of each, ${records === null ? "an unknown number of records" : plural(records, "record")}`),
      explanation ? health(explanation) : null,
      section("Partitions", null, table([["Partition"], ["Leader"], ["Replicas"], ["First offset", "number"], ["End", "number"], [""]], partitions.map(row), "There is none.")),
      filtered("settings", "Settings", null, [["Setting"], ["Value"], ["Set by"], [""]], topic.configs, (config) => config.key, setting, "The settings need the permission DESCRIBE_CONFIGS on this topic."),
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

/** Names the clients of a quota. A name that is null stands for each client without a quota of its own. */
const clients = (entity) => Object.entries(entity).map(([kind, name]) => (name === null ? `each ${kind}` : `${kind} ${name}`)).join(", ");

const securityView = {
  title: () => "Security",
  load: async (_, signal) => {
    // A user who may read neither list asks for the users anyway, and so gets the broker's refusal.
    const [withUsers, withQuotas] = [mayOnCluster("DESCRIBE") || !mayOnCluster("DESCRIBE_CONFIGS"), mayOnCluster("DESCRIBE_CONFIGS")];
    const wanted = [["users", withUsers], ["acls", withUsers && session.acls_enabled], ["quotas", withQuotas]];
    const [users, acls, quotas] = await Promise.all(wanted.map(([path, is]) => (is ? ask(path, { signal }) : null)));
    return { users, acls, quotas };
  },
  show: ({ users, acls, quotas }) => {
    const button = (operation, id, text, click, attributes) => (mayOnCluster(operation) ? el("button", { id, type: "button", ...attributes, on: { click } }, text) : null);
    const remove = (operation, what, click) => button(operation, `delete-${what}`, "delete", click, { class: "plain", "aria-label": `Delete ${what}` });
    const user = ({ name, mechanisms }) => [name, mechanisms.join(", "), remove("ALTER", `user ${name}`, () => deleteUser(name))];
    const acl = (acl) => [acl.principal, acl.host, acl.permission, acl.operation, resource(acl), remove("ALTER", `ACL ${rule(acl)}`, () => deleteAcl(acl))];
    const limits = quotas?.flatMap(({ entity, quotas }) => Object.entries(quotas).map(([key, limit]) => ({ entity, key, limit })));
    const limit = ({ entity, key, limit }) => [clients(entity), key, count(limit), remove("ALTER_CONFIGS", `${key} of ${clients(entity)}`, () => deleteQuota(entity, key))];
    return [
      el("h1", {}, "Security"),
      session.acls_enabled ? null : el("p", { class: "bad" }, sentence("ACLs are off, so everybody who gets in may do everything. `authorizer.class.name=standard` switches them on.")),
      users && filtered("users", "Users", button("ALTER", "set-user", "New user or password", setUser), [["Name"], ["Mechanisms"], [""]], users, (user) => user.name, user, "There is no user yet."),
      acls && filtered("acls", "ACLs", button("ALTER", "add-acl", "New ACL", createAcl), [["Principal"], ["Host"], ["Permission"], ["Operation"], ["Resource"], [""]], acls, rule, acl, "There is no ACL yet."),
      quotas && filtered("quotas", "Quotas", button("ALTER_CONFIGS", "set-quota", "New quota", setQuota), [["Clients"], ["Quota"], ["Limit on each broker", "number"], [""]], limits, ({ entity }) => clients(entity), limit, "There is no quota yet."),
    ];
  },
};

const resource = (acl) => `${acl.resource_type} ${acl.pattern_type === "PREFIXED" ? "beginning with " : ""}${acl.resource_name}`;
const rule = (acl) => `${acl.permission} ${acl.principal} from ${acl.host} to ${acl.operation} ${resource(acl)}`;

// Dialogs. Each requests a change, and shows the broker's error if the change fails.

/** Creates the input of a form. With `options` it offers only these values. */
const field = (name, { options, ...attributes }) =>
  (options ? el("select", { name }, options.map((option) => el("option", {}, option))) : el("input", { name, autocomplete: "off", ...attributes }));

/** Shows a form; `submit` receives its values, and throws an error to show. */
function form(title, text, fields, action, submit, danger = false) {
  const why = el("p", { class: "bad", role: "alert" });
  const inputs = fields.map(([name, label, attributes]) => [name, field(name, attributes), label]);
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

function setUser() {
  const password = { type: "password", required: true, autocomplete: "new-password" };
  const fields = [["name", "Name", { required: true }], ["password", "Password", password], ["again", "Password again", password]];
  form("New user or password", "A new password ends the user's sessions.", fields, "Save", ({ name, password, again }) => {
    if (password !== again) throw new Error("The two passwords differ.");
    return ask("users", { method: "POST", body: { name, password } });
  });
}

function deleteUser(name) {
  const text = `${name === userName() ? "This is you. " : ""}The user's sessions end. Its ACLs and quotas stay.`;
  form(`Delete the user ${name}?`, text, [], "Delete", () => ask(`users/${encodeURIComponent(name)}`, { method: "DELETE" }), true);
}

function createAcl() {
  const operations = ["READ", "WRITE", "CREATE", "DELETE", "ALTER", "DESCRIBE", "DESCRIBE_CONFIGS", "ALTER_CONFIGS", "IDEMPOTENT_WRITE", "CLUSTER_ACTION", "ALL"];
  const fields = [
    ["permission", "Permission", { options: ["ALLOW", "DENY"] }],
    ["principal", "User, or * for all", { required: true }],
    ["host", "From the address", { required: true, value: "*" }],
    ["operation", "Operation", { options: operations }],
    ["resource_type", "Kind of resource", { options: ["TOPIC", "GROUP", "TRANSACTIONAL_ID", "CLUSTER"] }],
    ["resource_name", "Its name, or * for all", { placeholder: "empty for the cluster" }],
    ["pattern_type", "The name is", { options: ["LITERAL", "PREFIXED"] }],
  ];
  form("New ACL", null, fields, "Create", (body) => {
    if (!body.principal.startsWith("User:")) body.principal = `User:${body.principal}`;
    if (body.resource_type === "CLUSTER") body.resource_name ||= "kafka-cluster";
    return ask("acls", { method: "POST", body });
  });
}

function deleteAcl(acl) {
  form("Delete this ACL?", rule(acl), [], "Delete", () => ask(`acls?${new URLSearchParams(acl)}`, { method: "DELETE" }), true);
}

function setQuota() {
  const keys = ["producer_byte_rate", "consumer_byte_rate", "request_percentage", "controller_mutation_rate", "connection_creation_rate"];
  const fields = [["user", "User", {}], ["client-id", "Client id", {}], ["ip", "IP address", {}], ["key", "Quota", { options: keys }], ["limit", "Limit on each broker", { type: "number", min: 0, step: "any", required: true }]];
  const text = "Name a user, a client id, both, or else an address. * stands for each one without a quota of its own.";
  form("New quota", text, fields, "Save", ({ key, limit, ...names }) => {
    const entity = Object.fromEntries(Object.entries(names).filter(([, name]) => name).map(([kind, name]) => [kind, name === "*" ? null : name]));
    return ask("quotas", { method: "PATCH", body: { entity, quotas: { [key]: Number(limit) } } });
  });
}

function deleteQuota(entity, key) {
  form("Delete this quota?", `${key} of ${clients(entity)}`, [], "Delete", () => ask("quotas", { method: "PATCH", body: { entity, quotas: { [key]: null } } }), true);
}

// Logging in and out.

const userName = () => session.principal.replace(/^User:/, "");

/** Shows who is logged in, and the links that this user may follow. */
function showSession() {
  const isNamed = session !== null && (session.acls_enabled || userName() !== "ANONYMOUS");
  document.getElementById("user").textContent = isNamed ? `${userName()} (${session.role})` : "";
  document.getElementById("logout").hidden = !session?.csrf_token;
  document.getElementById("to-cluster").hidden = !mayOnCluster("DESCRIBE");
  document.getElementById("to-security").hidden = !mayOnCluster("DESCRIBE") && !mayOnCluster("DESCRIBE_CONFIGS");
}

/** Removes everything that the previous user has seen, and shows the login page. A form that is being filled in stays. */
function showLogin() {
  const why = el("p", { class: "bad", role: "alert" }, session ? "The session has ended." : "");
  session = null;
  Object.assign(shown, { cluster: null, data: null, text: null });
  showSession();
  showState("", "");
  document.getElementById("cluster").textContent = "";
  view.classList.remove("stale");
  dialog.close();
  dialog.replaceChildren();
  if (document.getElementById("login")) return;
  if (!isSecureContext) {
    view.replaceChildren(el("p", { class: "bad" }, "A login needs HTTPS. Open the console through the proxy that terminates TLS."));
    return;
  }
  const user = field("user", { required: true, autocomplete: "username", autocapitalize: "none" });
  const password = field("password", { type: "password", required: true, autocomplete: "current-password" });
  const button = el("button", { type: "submit" }, "Log in");
  const send = async (event) => {
    event.preventDefault();
    [button.disabled, why.textContent] = [true, ""];
    try {
      session = await ask("session", { method: "POST", body: { user: user.value, password: password.value } });
      navigate();
    } catch (error) {
      why.textContent = error.status === 401 ? "The user or the password is wrong." : error.status ? error.message : "The broker does not answer.";
      [button.disabled, password.value] = [false, ""];
      password.focus();
    }
  };
  const labels = [["User", user], ["Password", password]].map(([label, input]) => el("label", {}, el("span", {}, label), input));
  view.replaceChildren(el("form", { id: "login", method: "post", on: { submit: send } }, el("h1", {}, "Log in"), labels, why, el("div", { class: "choices" }, button)));
  user.focus();
}

async function logOut() {
  try {
    await ask("session", { method: "DELETE" });
  } catch (error) {
    if (error.status !== 401) return showState(`not logged out: ${error.message}`, "bad");
  }
  pending.abort();
  clearTimeout(timer);
  session = null;
  showLogin();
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
    session = await ask(shown.view === topicView ? `session?topic=${encodeURIComponent(shown.name)}` : "session", { signal });
    showSession();
    const [cluster, data] = await Promise.all([mayOnCluster("DESCRIBE") ? ask("cluster", { signal }) : null, shown.view.load(shown.name, signal)]);
    document.getElementById("cluster").textContent = cluster ? `cluster ${cluster.cluster_id}, by broker ${cluster.broker_id}` : "";
    const text = JSON.stringify([session, cluster, data]);
    if (text !== shown.text) {
      Object.assign(shown, { cluster, data, text });
      draw();
    }
    view.classList.remove("stale");
    showState("up to date", "good");
  } catch (error) {
    if (signal.aborted) return;
    if (error.status === 401) return showLogin();
    const [lost, denied] = [error instanceof TypeError, error.status === 403];
    if (denied) {
      Object.assign(shown, { cluster: null, data: null, text: null });
      view.replaceChildren(el("h1", {}, "Not allowed"), el("p", {}, `${error.message}.`), el("p", {}, el("a", { href: "#/" }, "Back to the overview")));
    } else if (shown.data === null) view.replaceChildren(el("p", { class: "bad" }, lost ? "The broker does not answer." : error.message));
    view.classList.toggle("stale", shown.data !== null);
    showState(lost ? "the broker does not answer; trying again" : denied ? "not allowed" : error.message, "bad");
    // Asking again would only add refusals to the audit log.
    if (denied) return;
  }
  if (!document.hidden) timer = setTimeout(refresh, REFRESH_MS);
}

function navigate() {
  const [, kind, name] = location.hash.match(/^#\/(topics|groups)\/(.+)$/) ?? [];
  const chosen = { topics: topicView, groups: groupView }[kind] ?? { "#/cluster": clusterView, "#/security": securityView }[location.hash] ?? overview;
  shown = { view: chosen, name: name ? decodeURIComponent(name) : null, cluster: null, data: null, text: null };
  document.title = `${chosen.title(shown.name)} · Millrace`;
  view.replaceChildren(el("p", { class: "quiet" }, "Loading"));
  view.focus({ preventScroll: true });
  scrollTo(0, 0);
  refresh();
}

document.getElementById("logout").addEventListener("click", logOut);
addEventListener("hashchange", navigate);
document.addEventListener("visibilitychange", () => (document.hidden ? clearTimeout(timer) : refresh()));
navigate();
