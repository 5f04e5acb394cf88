// The dialogs that change users, ACLs and quotas.

import { ask, at, withQuery } from "../shared/api.js";
import { confirmChange, field, openForm } from "../shared/dialog.js";
import { byteRate, count } from "../shared/format.js";
import { session, userName } from "../shared/store.js";

const CLUSTER = "kafka-cluster";
const DESCRIBE_ALL = ["DESCRIBE", "DESCRIBE_CONFIGS"];

/** The presets of `millrace acl add`: the operations by kind of resource. A role applies to every name. */
const PRESETS = {
  consumer: { title: "Consumer of a topic", on: { TOPIC: ["READ", "DESCRIBE"], GROUP: ["READ"] } },
  producer: {
    title: "Producer to a topic",
    on: { TOPIC: ["WRITE", "DESCRIBE", "CREATE"], TRANSACTIONAL_ID: ["WRITE", "DESCRIBE"] },
  },
  monitor: { title: "Monitor: the cluster's state and metrics", isRole: true, on: { CLUSTER: ["DESCRIBE"] } },
  viewer: {
    title: "Viewer: everything but records", isRole: true,
    on: { CLUSTER: DESCRIBE_ALL, TOPIC: DESCRIBE_ALL, GROUP: DESCRIBE_ALL, TRANSACTIONAL_ID: ["DESCRIBE"] },
  },
  admin: {
    title: "Admin: everything", isRole: true,
    on: { CLUSTER: ["ALL"], TOPIC: ["ALL"], GROUP: ["ALL"], TRANSACTIONAL_ID: ["ALL"] },
  },
};
export const KINDS = { TOPIC: "Topic", GROUP: "Group", TRANSACTIONAL_ID: "Transactional id", CLUSTER: "Cluster" };

const bareName = (typed) => typed.trim().replace(/^user:/i, "");
const principalOf = (name) => (/^group:/i.test(name) ? name.replace(/^group/i, "Group") : `User:${name}`);

/** Creates an ACL. A warning keeps the dialog open, so that it is read. */
async function addAcl(body) {
  const answer = await ask("acls", { method: "POST", body });
  if (answer?.warning) throw new Error(`Stored, with a warning. ${answer.warning}`);
}

/** Reads `orders`, `orders.*` or `*` as the name and pattern of an ACL. */
function resourceOf(kind, typed) {
  const name = kind === "CLUSTER" ? CLUSTER : typed.trim();
  const isPrefix = name.length > 1 && name.endsWith("*");
  const pattern = isPrefix ? "PREFIXED" : "LITERAL";
  return { resource_type: kind, resource_name: isPrefix ? name.slice(0, -1) : name, pattern_type: pattern };
}

const NAME_HINT = "`orders`, `orders.*` for a prefix, or `*` for all.";

function presetFields(preset, firstOptions) {
  const titles = Object.fromEntries(Object.entries(PRESETS).map(([id, { title }]) => [id, title]));
  const { isRole, on = {} } = PRESETS[preset] ?? {};
  const name = (kind) =>
    field(kind, KINDS[kind], kind === "TOPIC" ? { required: true, hint: NAME_HINT } : { placeholder: "none" });
  return [field("preset", "Rights", { options: { ...firstOptions, ...titles } }), !isRole && Object.keys(on).map(name)];
}

async function grantPreset(user, values) {
  const { isRole, on = {} } = PRESETS[values.preset] ?? {};
  for (const [kind, operations] of Object.entries(on).filter(([one]) => isRole || values[one].trim())) {
    const acl = { principal: principalOf(user), ...resourceOf(kind, isRole ? "*" : values[kind]) };
    for (const operation of operations) await addAcl({ ...acl, operation });
  }
}

export const grant = (user) => openForm({
  title: `Grant rights to ${user}`, fields: ({ preset = "consumer" }) => presetFields(preset),
  action: "Grant", submit: (values) => grantPreset(user, values),
});

const passwordFields = () => [["password", "Password"], ["again", "Password again"]].map(([name, label]) =>
  field(name, label, { type: "password", required: true, autocomplete: "new-password" }));

function savePassword(name, { password, again }) {
  if (password !== again) throw new Error("The two passwords differ.");
  return ask("users", { method: "POST", body: { name, password } });
}

export const createUser = (existing) => openForm({
  title: "New user",
  fields: ({ preset }) => [
    field("name", "Name", { required: true }), passwordFields(),
    session().acls_enabled && presetFields(preset, { none: "None yet" }),
  ],
  action: "Create",
  submit: async (values) => {
    const name = bareName(values.name);
    // The route would replace the password without a word.
    if (existing.some((user) => user.name === name)) throw new Error(`The user ${name} exists already.`);
    await savePassword(name, values);
    await grantPreset(name, values);
  },
});

export const changePassword = (name) => openForm({
  title: `New password for ${name}`, text: "A new password ends the user's sessions.", fields: passwordFields,
  action: "Save", submit: (values) => savePassword(name, values),
});

export function deleteUser(name) {
  const text = `${name === userName() ? "This is you. " : ""}The user's sessions end. Its ACLs and quotas stay.`;
  confirmChange(`Delete the user ${name}?`, text, "Delete", () => ask(at`users/${name}`, { method: "DELETE" }));
}

const OPERATIONS = [
  "READ", "WRITE", "CREATE", "DELETE", "ALTER", "DESCRIBE", "DESCRIBE_CONFIGS", "ALTER_CONFIGS", "IDEMPOTENT_WRITE",
  "CLUSTER_ACTION", "ALL",
];

export const createAcl = () => openForm({
  title: "New ACL",
  fields: ({ kind }) => [
    field("user", "User, or * for all", { required: true }),
    field("permission", "Permission", { options: ["ALLOW", "DENY"] }),
    field("operation", "Operation", { options: OPERATIONS }),
    field("kind", "Kind of resource", { options: KINDS }),
    kind !== "CLUSTER" && field("name", "Name of the resource", { required: true, hint: NAME_HINT }),
    field("host", "From the address", { required: true, value: "*" }),
  ],
  action: "Create",
  submit: ({ user, kind, name, ...rest }) =>
    addAcl({ principal: principalOf(bareName(user)), ...resourceOf(kind, name), ...rest }),
});

export function resource({ resource_type: kind, resource_name: name, pattern_type: pattern }) {
  const noun = (KINDS[kind] ?? kind).toLowerCase();
  if (kind === "CLUSTER") return "the cluster";
  return pattern === "PREFIXED" ? `${noun}s beginning with ${name}` : name === "*" ? `all ${noun}s` : `${noun} ${name}`;
}

export const rule = (acl) => `${acl.permission} ${acl.principal} from ${acl.host} to ${acl.operation} ${resource(acl)}`;

export const deleteAcl = (acl) =>
  confirmChange("Delete this ACL?", rule(acl), "Delete", () => ask(withQuery("acls", acl), { method: "DELETE" }));

/** The quotas, each with its name, its unit in the dialog, the size of that unit, and its format. */
const QUOTAS = {
  producer_byte_rate: ["produce", "MB/s", 1e6, byteRate],
  consumer_byte_rate: ["consume", "MB/s", 1e6, byteRate],
  request_percentage: ["request time", "% of a thread", 1, (limit) => `${limit} %`],
  controller_mutation_rate: ["partition changes", "per second", 1, (limit) => `${limit}/s`],
  connection_creation_rate: ["new connections", "per second", 1, (limit) => `${count(limit)}/s`],
};

export const quotaText = (key, limit) =>
  (QUOTAS[key] ? `${QUOTAS[key][0]} ${QUOTAS[key][3](limit)}` : `${key} ${limit}`);

/** Names the clients of a quota. A name that is null stands for each client without a quota of its own. */
export const clientsOf = (entity) =>
  Object.entries(entity).map(([kind, name]) => (name === null ? `each ${kind}` : `${kind} ${name}`)).join(", ");

const patchQuota = (entity, key, limit) =>
  ask("quotas", { method: "PATCH", body: { entity, quotas: { [key]: limit } } });

export const setQuota = (user) => openForm({
  title: "Set a quota",
  text: "Name a user, a client id, both, or else an address. * stands for each one without a quota of its own.",
  fields: ({ key = "producer_byte_rate" }) => [
    field("user", "User", { value: user }), field("client-id", "Client id"), field("ip", "IP address"),
    field("key", "Quota", { options: Object.keys(QUOTAS) }),
    field("limit", `Limit on each broker (${QUOTAS[key][1]})`, { type: "number", min: 0, step: "any", required: true }),
  ],
  action: "Save",
  submit: ({ key, limit, ...names }) => {
    const named = Object.entries(names).filter(([, name]) => name);
    const entity = Object.fromEntries(named.map(([kind, name]) => [kind, name === "*" ? null : name]));
    const size = QUOTAS[key][2];
    return patchQuota(entity, key, size > 1 ? Math.round(limit * size) : Number(limit));
  },
});

export const deleteQuota = ({ entity, key }) =>
  confirmChange("Delete this quota?", `${key} of ${clientsOf(entity)}`, "Delete", () => patchQuota(entity, key, null));
