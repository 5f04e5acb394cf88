// The subjects of the schema registry, and the dialog that checks and registers a schema.

import { h } from "../vendor/preact.mjs";
import { go, linkTo } from "../shared/address.js";
import { ask, at } from "../shared/api.js";
import { field, openForm } from "../shared/dialog.js";
import { Card, Empty, Head, Loaded, link, primary, sentence } from "../shared/parts.js";
import { read } from "../shared/store.js";
import { LocalList } from "../shared/table.js";

export const FORMATS = { AVRO: "Avro", PROTOBUF: "Protobuf", JSON: "JSON Schema" };
const SUBJECT_NOT_FOUND = 40401;

/** Returns the topic whose ACLs apply to a subject, or undefined. */
export const topicOf = (subject) => subject.match(/^(?::\.[^:]*:)?(.+)-(key|value)$/)?.[1];

function referencesOf(text) {
  return text.split("\n").filter((line) => line.trim()).map((line) => {
    const [, name, subject, version] = line.trim().match(/^(\S+)\s+(.+?)\s+(\d+)$/) ?? [];
    if (!name) throw new Error(`The reference “${line}” is not a name, a subject and a version.`);
    return { name, subject, version: Number(version) };
  });
}

function post(path, { schema, schemaType, references }) {
  return ask(path, { method: "POST", body: { schema, schemaType, references: referencesOf(references) } });
}

async function check(values) {
  const path = at`/registry/compatibility/subjects/${values.subject.trim()}/versions?verbose=true`;
  const answer = await post(path, values).catch((error) => {
    if (error.code !== SUBJECT_NOT_FOUND) throw error;
  });
  if (!answer) return "The subject is new, so there is nothing to compare with.";
  if (!answer.is_compatible) throw new Error(["The schema is not compatible.", ...answer.messages ?? []].join("\n"));
  return "The schema is compatible.";
}

async function register(values) {
  const subject = values.subject.trim();
  const { version } = await post(at`/registry/subjects/${subject}/versions`, values);
  go(linkTo("schemas", subject, { version }));
}

/** Opens the dialog, filled with the version `base` if there is one. */
export function editSchema(base = {}) {
  const references = base.references?.map(({ name, subject, version }) => `${name} ${subject} ${version}`).join("\n");
  const fields = () => [
    h("div", { class: "fields" },
      field("subject", "Subject", { required: true, value: base.subject, placeholder: "orders-value" }),
      field("schemaType", "Format", { options: FORMATS, value: base.schemaType })),
    field("schema", "Schema", { rows: 14, required: true, value: base.schema }),
    field("references", "References",
      { rows: 2, value: references, placeholder: "name subject version, one on each line" }),
  ];
  const title = base.subject ? "New version" : "New schema";
  openForm({ title, fields, wide: true, action: "Register", submit: register, other: ["Check", check] });
}

function subjectList(subjects) {
  const columns = [
    { title: "Subject", cell: (subject) => link("schemas", subject) },
    { title: "Topic", cell: (subject) => topicOf(subject) && link("topics", topicOf(subject)) },
  ];
  return h(LocalList, { noun: "subjects", columns, rows: subjects, id: String, empty: "There is no schema yet." });
}

export function Schemas() {
  const entry = read("/registry/subjects");
  const off = "The schema registry is off. `schema.registry.enable=true` switches it on.";
  return [
    h(Head, { title: "Schemas" }, entry.data && primary("New schema", () => editSchema())),
    entry.error?.status === 404
      ? h(Card, null, h(Empty, null, sentence(off))) : h(Loaded, { from: entry }, subjectList),
  ];
}
