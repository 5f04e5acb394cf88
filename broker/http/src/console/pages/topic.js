// One topic: its records, keys, locks, partitions, groups, traffic and settings.

import { h } from "../vendor/preact.mjs";
import { RecordBrowser } from "../records/browser.js";
import { produce } from "../dialogs/produce.js";
import { clearTopic, produceAgain } from "../dialogs/records.js";
import { Outlook } from "../dialogs/restore.js";
import { go, linkTo } from "../shared/address.js";
import { ask, at } from "../shared/api.js";
import { field, openForm } from "../shared/dialog.js";
import { UNKNOWN, bytes, count, duration, isKnown, plural, sum } from "../shared/format.js";
import { History, RangeChoice } from "../shared/history.js";
import { Card, Head, Loaded, Note, Tabs, badge, button, joined, primary, sentence, tag } from "../shared/parts.js";
import { Settings } from "../shared/settings.js";
import { mayOnCluster, read } from "../shared/store.js";
import { LocalList } from "../shared/table.js";
import { GroupList } from "./groups.js";
import { Keys } from "./keys.js";

const patch = (name, body) => ask(at`topics/${name}`, { method: "PATCH", body });

const changeSetting = (name, { key, value, source }) => openForm({
  title: key,
  text: source === "topic" && "Leave it empty to use the broker's value.",
  fields: () => [
    key === "remote.storage.enable" && value === "true" && h(Outlook, { name, tieringOff: true }),
    field("value", "Value", {
      value, hint: /\.(ms|bytes)$/.test(key) && `A unit may follow, as in \`${key.endsWith("ms") ? "7d" : "512MiB"}\`.`,
    }),
  ],
  action: "Change", submit: (values) => patch(name, { configs: { [key]: values.value.trim() || null } }),
});

const addPartitions = ({ name, partitions }) => openForm({
  title: `Add partitions to ${name}`,
  text: "Partitions cannot be removed again. Most keys will go to another partition than their earlier records.",
  fields: () => field("total", `Partitions in all (now ${count(partitions)})`,
    { type: "number", min: partitions + 1, value: partitions + 1, required: true }),
  action: "Add", submit: ({ total }) => patch(name, { partitions: Number(total) }),
});

const remove = (name) => openForm({
  title: `Delete ${name}?`,
  text: "All its records will be deleted.",
  fields: () => [h(Outlook, { name }), field("typed", "Type the topic's name to confirm", { required: true })],
  action: "Delete", danger: true,
  submit: async ({ typed }) => {
    if (typed.trim() !== name) throw new Error(`This is not ${name}.`);
    await ask(at`topics/${name}`, { method: "DELETE" });
    go("#/topics");
  },
});

const EXPLANATIONS_SHOWN = 5;

/** Shows why partitions are not healthy. The worst one is open at first. */
function Explanations({ counts, partitions, notes }) {
  const ill = partitions.filter(({ health }) => health !== "healthy");
  if (ill.length + notes.length === 0) return null;
  const total = sum(Object.values(counts)) - (counts.healthy ?? 0);
  const explanation = ({ partition, health, summary, findings, advice }, index) =>
    h("details", { class: "explanation", key: partition, open: index === 0 },
      h("summary", null, h("strong", null, `Partition ${partition}`), badge(health), h("span", null, summary)),
      h("ul", null, [...findings, ...advice].map((text) => h("li", null, sentence(text)))));
  const all = ill.map(explanation);
  return h(Card, { title: "Explanations" },
    notes.map((note) => h(Note, null, sentence(note))),
    all.slice(0, EXPLANATIONS_SHOWN),
    all.length > EXPLANATIONS_SHOWN && h("details", { class: "explanation" },
      h("summary", null, `${all.length - EXPLANATIONS_SHOWN} more`), all.slice(EXPLANATIONS_SHOWN)),
    total > ill.length && h(Note, null, `The worst ${count(ill.length)} of ${count(total)} are shown.`));
}

const recordsOf = ({ log_start_offset: from, high_watermark: to }) => (isKnown(from) && isKnown(to) ? to - from : null);

const isTiered = (rows) => rows.some(({ tiers }) => tiers);

function uploadLag({ tiers }) {
  if (!tiers) return UNKNOWN;
  const lag = bytes(tiers.upload_lag_bytes) + (tiers.upload_lag_bytes ? `, ${duration(tiers.upload_lag_seconds)}` : "");
  return h("span", { title: tiers.trouble }, tiers.trouble && [tag("stalled", "warn"), " "], lag);
}

const TIER_COLUMNS = [
  { title: "Local", kind: "number", cell: ({ tiers }) => bytes(tiers?.local_bytes) },
  { title: "Remote", kind: "number", cell: ({ tiers }) => bytes(tiers?.remote_bytes) },
  { title: "Upload lag", kind: "number", cell: uploadLag },
];

function partitionList(name, rows, mayRead) {
  const replicas = ({ replicas: all, in_sync_replicas: inSync, witness, damaged }) => h("span", null,
    joined(all.map((id) => (inSync.includes(id) ? id : tag(`${id} is out of sync`, "warn")))),
    isKnown(witness) && `, witness ${witness}`,
    damaged.length > 0 && [" ", tag("corrupt, waits for repair", "bad")]);
  const title = ({ partition }) =>
    h("a", { href: mayRead ? linkTo("topics", name, { partition }) : undefined }, `Partition ${partition}`);
  const columns = [
    { title: "Partition", cell: title },
    { title: "Leader", cell: ({ leader }) => (leader < 0 ? tag("none", "bad") : `Broker ${leader}`) },
    { title: "Replicas", cell: replicas },
    { title: "First offset", kind: "number", cell: (row) => count(row.log_start_offset) },
    { title: "End offset", kind: "number", cell: (row) => count(row.high_watermark) },
    { title: "Records", kind: "number", cell: (row) => count(recordsOf(row)) },
    ...(isTiered(rows) ? TIER_COLUMNS : []),
  ];
  return h(LocalList, { noun: "partitions", columns, rows, id: ({ partition }) => partition });
}

const WORST_FIRST = ["unavailable", "unwritable", "stopped", "under-replicated", "slow", "moving", "healthy"];

function healthLink(name, { counts }) {
  const worst = WORST_FIRST.find((health) => counts[health] > 0);
  if (worst === "healthy") return badge(worst);
  return h("a", { href: linkTo("topics", name, { tab: "partitions" }), title: "Show why" }, badge(worst));
}

function facts({ partitions, replication_factor: replicas }, rows) {
  const records = rows && sum(rows.map(recordsOf));
  const stored = isKnown(records) ? plural(records, "record") : rows && `number of records ${UNKNOWN}`;
  const parts = [plural(partitions, "partition"), `${plural(replicas, "replica")} of each`, stored];
  const total = (tier) => `${bytes(sum(rows.map(({ tiers }) => tiers?.[`${tier}_bytes`])))} ${tier}`;
  if (rows && isTiered(rows)) parts.push(total("local"), total("remote"));
  return parts.filter(Boolean).join(" · ");
}

export function Topic({ name }) {
  const [entry, rights] = [read(at`topics/${name}`), read(at`session?topic=${name}`)];
  const partitions = read(at`topics/${name}/partitions`);
  const explanation = read(at`topics/${name}/explain`).data;
  const topic = entry.data;
  const isRefused = (operation) => topic?.mirror && ["WRITE", "ALTER"].includes(operation);
  const may = (operation) => rights.data?.topic_operations.includes(operation) && !isRefused(operation);
  const isRegistry = name === "_schemas" && read("/registry/subjects").error?.status !== 404;
  const mayChange = (operation) => topic && !topic.internal && !isRegistry && may(operation);
  const ofStore = (kind) => topic?.store && may("READ") && (() => h(Keys, { topic, kind, mayWrite: may("WRITE") }));
  const tabs = {
    Records: may("READ") && (() => h(RecordBrowser, { topic: name, onProduce: mayChange("WRITE") && produceAgain })),
    Keys: ofStore("keys"),
    Locks: ofStore("locks"),
    Partitions: () => [
      explanation && h(Explanations, explanation),
      h(Loaded, { from: partitions }, (rows) => partitionList(name, rows, may("READ"))),
    ],
    Groups: () => h(GroupList, { topic: name }),
    Traffic: () => [h(RangeChoice), h(History, { of: { topic: name }, charts: ["traffic", "records", "size"] })],
    Settings: () => h(Settings, {
      configs: topic.configs, onChange: may("ALTER_CONFIGS") && ((config) => changeSetting(name, config)),
      empty: "The settings need the permission DESCRIBE_CONFIGS on this topic.",
    }),
  };
  const mark = h("a", { href: mayOnCluster("DESCRIBE") ? linkTo("adoption", name) : undefined }, tag("mirror"));
  const state = [explanation && healthLink(name, explanation), topic?.mirror && mark];
  return [
    h(Head, { parent: "Topics", title: name, state, facts: topic && facts(topic, partitions.data) },
      mayChange("DELETE") && button("Delete", () => remove(name), { class: "danger" }),
      mayChange("DELETE") && !topic.mirror && button("Clear topic", () => clearTopic(topic), { class: "danger" }),
      mayChange("ALTER") && button("Add partitions", () => addPartitions(topic)),
      mayChange("WRITE") && primary("Produce", () => produce(topic))),
    h(Loaded, { from: rights.data || entry.error ? entry : rights }, () => h(Tabs, { tabs })),
  ];
}
