// The first page: traffic, latency, disks, and the groups that are furthest behind.

import { h } from "../vendor/preact.mjs";
import { BROKER, GROUP, TOPIC, withDetails } from "../shared/columns.js";
import { plural } from "../shared/format.js";
import { History, RangeChoice } from "../shared/history.js";
import { Operations } from "../shared/operations.js";
import { Card, Head, Loaded } from "../shared/parts.js";
import { mayOnCluster, read, session } from "../shared/store.js";
import { Table } from "../shared/table.js";
import { noGroups, unknownGroups } from "./groups.js";
import { noTopics } from "./topics.js";
import { Welcome, bootstrapOf } from "./welcome.js";

const ROWS = 5;

const all = (section, text) => h("a", { href: `#/${section}` }, text);

/** A new topic has no size until its first sample. */
const isUnused = (topic) => topic.health === "healthy" && !topic.bytes && !topic.remote_bytes && !topic.mirror;

function groupCount({ total, unknown }) {
  if (unknown.length === 0) return plural(total, "group");
  return total > 0 ? `at least ${plural(total, "group")}` : "groups unknown";
}

function brokersCard(status) {
  const { id, state, leads, stored, rate, connections, disk } = BROKER;
  const details = read("brokers").data;
  return h(Card, { title: "Brokers" }, h(Loaded, { from: status }, ({ brokers }) => h(Table, {
    columns: [id, state, leads, stored, rate, connections, disk], rows: withDetails(brokers, details),
    id: (one) => one.id,
  })));
}

export function Overview() {
  const status = mayOnCluster("DESCRIBE") && read("cluster/status");
  const groups = read(`groups?sort=-lag_seconds&limit=${ROWS}`);
  const topics = read(`topics?sort=-bytes_in_per_second&limit=${ROWS}&hide_schemas=true`);
  const isEmpty = topics.data?.total <= ROWS && topics.data.every(isUnused);
  // ACLs may hide the topics of a busy cluster.
  const hasCharts = status && (!isEmpty || session().acls_enabled);
  const facts = [
    status.data && [plural(status.data.brokers.length, "broker"), bootstrapOf(status.data)].join(" at "),
    topics.data && plural(topics.data.total, "topic"),
    groups.data && groupCount(groups.data),
    status.data && `cluster ${status.data.cluster_id}, as broker ${status.data.broker_id} sees it`,
  ];
  const groupTable = (list) => [unknownGroups(list), h(Table, {
    columns: [GROUP.id, GROUP.seconds, GROUP.lag, GROUP.trend], rows: list.groups,
    id: ({ id }) => id, empty: noGroups(list),
  })];
  const topicTable = (rows) => h(Table, {
    columns: [TOPIC.name, TOPIC.health, TOPIC.size, TOPIC.rate], rows, id: ({ name }) => name, empty: noTopics(),
  });
  return [
    h(Head, { title: "Overview", facts: facts.filter(Boolean).join(" · ") || "…" }, hasCharts && h(RangeChoice)),
    status.data?.operations.length > 0 && h(Operations, { operations: status.data.operations }),
    isEmpty && status.data && h(Welcome, { status: status.data, topic: topics.data[0]?.name }),
    hasCharts && h(History, { charts: ["traffic", "records", "latency", "disk"] }),
    h("div", { class: "pair" },
      h(Card, { title: "Groups furthest behind", tools: all("groups", "All groups") },
        h(Loaded, { from: groups }, groupTable)),
      h(Card, { title: "Busiest topics", tools: all("topics", "All topics") },
        h(Loaded, { from: topics }, topicTable))),
    status && brokersCard(status),
  ];
}
