// One subject: its versions, and the differences between two of them.

import { h } from "../vendor/preact.mjs";
import { parameters, setParameters } from "../shared/address.js";
import { at } from "../shared/api.js";
import { differences } from "../shared/differences.js";
import { plural } from "../shared/format.js";
import { indented } from "../shared/json.js";
import { Card, Head, Loaded, button, download, joined, link, primary, quiet } from "../shared/parts.js";
import { read } from "../shared/store.js";
import { FORMATS, editSchema, topicOf } from "./schemas.js";

/** A subject that belongs to no topic has the ACLs of this one. */
const REGISTRY_TOPIC = "_schemas";
const NOTHING = "none";
const MARKS = { added: ["ins", "+"], removed: ["del", "-"], same: ["span", " "] };

const linesOf = ({ schema }) => indented(schema).trimEnd().split("\n");

function menu(label, versions, current, onChange) {
  const option = (version) => h("option", { value: version, selected: String(version) === String(current) }, version);
  return h("label", { class: "check" }, label,
    h("select", { onChange: (event) => onChange(event.target.value) }, versions.map(option)));
}

function text(shown, other) {
  const line = ([change, content]) =>
    h(MARKS[change][0], null, h("span", { class: "mark", "aria-hidden": true }, MARKS[change][1]), `${content}\n`);
  return h("pre", { class: "schema" }, differences(linesOf(other ?? shown), linesOf(shown)).map(line));
}

function references({ references: all = [] }) {
  const reference = ({ name, subject, version }) =>
    [link("schemas", subject, { version }), ` version ${version} as ${name}`];
  return all.length > 0 && h("p", { class: "bar foot" }, h("span", null, "References: ", joined(all.map(reference))));
}

function contract({ metadata, ruleSet }) {
  return (metadata || ruleSet) && h("details", { class: "bar foot" }, h("summary", null, "Metadata and rules"),
    h("pre", null, JSON.stringify({ metadata, ruleSet }, null, 2)));
}

function versionCard(subject, versions, readVersion) {
  const { version = versions.at(-1), against = versions.findLast((one) => one < version) ?? NOTHING } = parameters();
  const [shown, other] = [readVersion(version), against === NOTHING ? { data: null } : readVersion(against)];
  const others = [NOTHING, ...versions.filter((one) => String(one) !== String(version)).reverse()];
  const tools = [
    menu("Version", versions.toReversed(), version, (chosen) => setParameters({ version: chosen, against: null })),
    menu("Differences from", others, against, (chosen) => setParameters({ against: chosen })),
    shown.data && h("div", { class: "actions" }, quiet(`Schema id ${shown.data.id}`),
      button("Download", () => download(`${subject}-${version}.txt`, shown.data.schema))),
  ];
  return h(Card, { tools }, h(Loaded, { from: shown }, (schema) =>
    [h(Loaded, { from: other }, (base) => text(schema, base)), references(schema), contract(schema)]));
}

export function Subject({ name }) {
  const readVersion = (version) =>
    read(at`/registry/subjects/${name}/versions/${version}?referenceFormat=qualified`);
  const versions = read(at`/registry/subjects/${name}/versions`);
  const level = read(at`/registry/config/${name}?defaultToGlobal=true`).data?.compatibilityLevel;
  const latest = versions.data && readVersion(versions.data.at(-1)).data;
  const topic = topicOf(name);
  const mayWrite = read(at`session?topic=${topic ?? REGISTRY_TOPIC}`).data?.topic_operations.includes("WRITE");
  const facts = latest && joined([
    FORMATS[latest.schemaType ?? "AVRO"], plural(versions.data.length, "version"), level && `compatibility ${level}`,
    topic && ["topic ", link("topics", topic)],
  ].filter(Boolean), " · ");
  const edit = () => editSchema({ ...latest, schema: indented(latest.schema) });
  return [
    h(Head, { parent: "Schemas", title: name, facts }, latest && mayWrite && primary("New version", edit)),
    h(Loaded, { from: versions }, (all) => versionCard(name, all, readVersion)),
  ];
}
