// Rights and quotas by user, and the plain lists of ACLs and quotas.

import { h } from "../vendor/preact.mjs";
import { Head, Loaded, Note, Tabs, button, mono, primary, quiet, rowAction, sentence, tag } from "../shared/parts.js";
import { mayOnCluster, read, session } from "../shared/store.js";
import { LocalList } from "../shared/table.js";
import * as rights from "../dialogs/rights.js";

const nameOf = (acl) => acl.principal.replace(/^User:/, "");
const limitsOf = (quotas) =>
  quotas.flatMap(({ entity, quotas: limits }) =>
    Object.entries(limits).map(([key, limit]) => ({ entity, key, limit })));
const lines = (all, none) =>
  (all.length === 0 ? quiet(none) : h("ul", { class: "lines" }, all.map((one) => h("li", null, one))));

function groupBy(items, keyOf) {
  const groups = new Map();
  for (const item of items) groups.set(keyOf(item), [...groups.get(keyOf(item)) ?? [], item]);
  return groups;
}

/** Shows one line for each resource, with all its operations. */
function rightsOf(acls) {
  const target = (acl) => `on ${rights.resource(acl)}${acl.host === "*" ? "" : ` from ${acl.host}`}`;
  const operation = ({ permission, operation: name }) =>
    (permission === "DENY" ? tag(`deny ${name.toLowerCase()}`, "bad") : tag(name.toLowerCase()));
  return lines([...groupBy(acls, target)].map(([text, same]) => [same.map(operation), " ", text]), "no ACL");
}

function quotasOf(limits) {
  const client = ({ user: _, ...rest }) => "client-id" in rest && quiet(` for ${rights.clientsOf(rest)}`);
  return lines(limits.map(({ entity, key, limit }) => [rights.quotaText(key, limit), client(entity)]), "none");
}

function userActions({ name, mechanisms }) {
  const mayAlter = mayOnCluster("ALTER");
  return [
    mayAlter && session().acls_enabled && rowAction("Grant", `rights to ${name}`, () => rights.grant(name)),
    mayOnCluster("ALTER_CONFIGS") && rowAction("Quota", `of ${name}`, () => rights.setQuota(name)),
    mayAlter && mechanisms && rowAction("Password", `of ${name}`, () => rights.changePassword(name)),
    mayAlter && mechanisms && rowAction("Delete", `user ${name}`, () => rights.deleteUser(name)),
  ];
}

/** A name with an ACL or a quota is listed without a password too: it may log in by certificate or token. */
function userList(users, acls, quotas) {
  const byName = new Map(users.map((user) => [user.name, user]));
  const aclsOf = groupBy(acls ?? [], nameOf);
  const limits =
    groupBy(limitsOf(quotas ?? []).filter(({ entity }) => "user" in entity), ({ entity }) => entity.user ?? "*");
  const names = [...new Set([...byName.keys(), ...aclsOf.keys(), ...limits.keys()])].sort();
  const title = ({ name, mechanisms }) => (name === "*" ? "All users (*)"
    : [h("span", { title: mechanisms?.join(", ") }, name), !mechanisms && tag("no password")]);
  const columns = [
    { title: "User", cell: title },
    acls && { title: "Rights by ACL", kind: "wide", cell: ({ name }) => rightsOf(aclsOf.get(name) ?? []) },
    quotas && { title: "Quotas", kind: "wide", cell: ({ name }) => quotasOf(limits.get(name) ?? []) },
    { kind: "actions", cell: userActions },
  ];
  const rows = names.map((name) => byName.get(name) ?? { name });
  return h(LocalList, { noun: "users", columns, rows, id: ({ name }) => name, empty: "There is no user yet." });
}

function aclList(rows) {
  const remove = (acl) => rowAction("Delete", `ACL ${rights.rule(acl)}`, () => rights.deleteAcl(acl));
  const columns = [
    { title: "User", cell: nameOf },
    {
      title: "Permission", cell: ({ permission }) => tag(permission.toLowerCase(), permission === "DENY" ? "bad" : ""),
    },
    { title: "Operation", cell: ({ operation }) => operation },
    { title: "Resource", cell: rights.resource },
    { title: "Host", cell: ({ host }) => host },
    mayOnCluster("ALTER") && { kind: "actions", cell: remove },
  ];
  const tools = mayOnCluster("ALTER") && button("New ACL", rights.createAcl);
  return h(LocalList, { noun: "ACLs", columns, rows, id: rights.rule, tools, empty: "There is no ACL yet." });
}

function quotaList(quotas) {
  const id = ({ entity, key }) => `${key} of ${rights.clientsOf(entity)}`;
  const mayChange = mayOnCluster("ALTER_CONFIGS");
  const columns = [
    { title: "Clients", cell: ({ entity }) => rights.clientsOf(entity) },
    { title: "Quota", kind: "wide", cell: ({ key }) => mono(key) },
    { title: "Limit on each broker", kind: "wide", cell: ({ key, limit }) => rights.quotaText(key, limit) },
    mayChange && { kind: "actions", cell: (row) => rowAction("Delete", id(row), () => rights.deleteQuota(row)) },
  ];
  const tools = mayChange && button("New quota", () => rights.setQuota());
  return h(LocalList, { noun: "quotas", columns, rows: limitsOf(quotas), id, tools, empty: "There is no quota yet." });
}

export function Security() {
  const hasAcls = session().acls_enabled;
  const quotas = mayOnCluster("DESCRIBE_CONFIGS") && read("quotas");
  // A user who may read neither list asks for the users anyway, and so gets the broker's refusal.
  const users = (mayOnCluster("DESCRIBE") || !quotas) && read("users");
  const acls = hasAcls && mayOnCluster("DESCRIBE") && read("acls");
  const tabs = {
    Users: users && (() => h(Loaded, { from: users }, (all) => userList(all, acls.data, quotas.data))),
    ACLs: acls && (() => h(Loaded, { from: acls }, aclList)),
    Quotas: quotas && (() => h(Loaded, { from: quotas }, quotaList)),
  };
  const warning =
    "ACLs are off, so everybody who gets in may do everything. `authorizer.class.name=standard` switches them on.";
  return [
    h(Head, { title: "Security" },
      mayOnCluster("ALTER") && users.data && primary("New user", () => rights.createUser(users.data))),
    !hasAcls && h(Note, null, sentence(warning)),
    h(Tabs, { tabs }),
  ];
}
