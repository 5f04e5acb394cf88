// The list of topics.

import { h } from "../vendor/preact.mjs";
import { createStore } from "../dialogs/keys.js";
import { go, linkTo, parameters, setParameters } from "../shared/address.js";
import { ask, withQuery } from "../shared/api.js";
import { TOPIC } from "../shared/columns.js";
import { field, openForm } from "../shared/dialog.js";
import { Head, Loaded, button, primary } from "../shared/parts.js";
import { read, session, userName } from "../shared/store.js";
import { PagedList, listQuery } from "../shared/table.js";

export const noTopics = () =>
  (session().acls_enabled ? `There is no topic that ${userName()} may see.` : "There is no topic yet.");

export function createTopic() {
  const number = { type: "number", min: 1, placeholder: "the broker's default" };
  const fields = () => [
    field("name", "Name", { required: true }),
    field("partitions", "Partitions", number),
    field("replicas", "Replicas of each", number),
    field("retention", "Keep records for", { placeholder: "the broker's default", hint: "As `12h` or `7d`." }),
    field("compact", "Keep the last record of each key instead (compaction)", { type: "checkbox" }),
  ];
  const submit = async ({ name: typed, partitions, replicas, retention, compact }) => {
    const name = typed.trim();
    const configs = { "retention.ms": retention.trim() || undefined, "cleanup.policy": compact && "compact" };
    const body = {
      name, partitions: Number(partitions) || null, replication_factor: Number(replicas) || null, configs,
    };
    await ask("topics", { method: "POST", body });
    go(linkTo("topics", name));
  };
  openForm({ title: "New topic", fields, action: "Create", submit });
}

export function Topics() {
  const query = { ...listQuery("name"), [parameters().internal ? "internal" : "hide_schemas"]: true };
  const onChange = (event) => setParameters({ internal: event.target.checked ? "on" : null, offset: null });
  const tools = h("label", { class: "check" },
    h("input", { type: "checkbox", checked: Boolean(query.internal), onChange }), "Internal topics");
  return [
    h(Head, { title: "Topics" },
      session().may_create_topics && [button("New store", createStore), primary("New topic", createTopic)]),
    h(Loaded, { from: read(withQuery("topics", query), "topics") }, (rows) => h(PagedList, {
      noun: "topics", columns: Object.values(TOPIC), rows, total: rows.total, id: ({ name }) => name, sort: query.sort,
      tools, empty: noTopics(),
    })),
  ];
}
