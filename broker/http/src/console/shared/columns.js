// Columns that several pages show for topics, groups and brokers.

import { h } from "../vendor/preact.mjs";
import { linkTo } from "./address.js";
import { Sparkline } from "./chart.js";
import { UNKNOWN, byteRate, bytes, count, duration, isKnown } from "./format.js";
import { Meter, badge, figure, link, quiet, tag } from "./parts.js";

/** Shows a lag. A partition without a commit makes it an upper bound, and an unknown partition a lower one. */
function bounded(text, atMost, atLeast) {
  const words = atLeast ? (atMost ? "about " : "at least ") : atMost && "up to ";
  return words && text !== UNKNOWN ? [quiet(words), text] : text;
}

export const lagRecords = (row) => bounded(count(row.lag), row.lag_at_most, row.lag_at_least);
export const lagTime = (row) => bounded(duration(row.lag_seconds), row.lag_at_most, row.lag_seconds_at_least);

const number = (title, sort, cell) => ({ title, sort, cell, kind: "number" });

export const TOPIC = {
  name: {
    title: "Topic", sort: "name",
    cell: ({ name, internal, mirror }) => [link("topics", name), internal && tag("internal"), mirror && tag("mirror")],
  },
  health: { title: "Health", kind: "state", sort: "health", cell: ({ health }) => badge(health) },
  partitions: number("Partitions", "-partitions", ({ partitions }) => count(partitions)),
  replicas: number("Replicas", null, (topic) => count(topic.replication_factor)),
  records: number("Records", null, ({ records }) =>
    h("span", { title: "Counted by offsets, so compacted records count too" }, figure(count(records)))),
  size: number("Size", "-bytes", (topic) =>
    (topic.tiered ? h("span", null, bytes(topic.bytes), quiet(` · ${bytes(topic.remote_bytes)} remote`))
      : bytes(topic.bytes))),
  rate: number("Writes", "-bytes_in_per_second", (topic) => byteRate(topic.bytes_in_per_second)),
  groups: number("Groups", null, ({ name, groups }) =>
    (groups > 0 ? h("a", { href: linkTo("topics", name, { tab: "groups" }) }, count(groups)) : count(groups))),
  lag: number("Lag", "-lag", (topic) => (topic.groups === 0 ? "" : lagRecords(topic))),
};

export const GROUP = {
  id: {
    title: "Group", sort: "id",
    cell: ({ id, group_type: type }) => [link("groups", id), ["share", "streams"].includes(type) && tag(type)],
  },
  state: { title: "State", kind: "state", sort: "state", cell: ({ state }) => badge(state) },
  members: number("Members", null, ({ members }) => count(members)),
  seconds: number("Behind", "-lag_seconds", lagTime),
  lag: number("Records", "-lag", lagRecords),
  trend: { title: "Trend", cell: ({ trend }) => trend?.length > 1 && h(Sparkline, { values: trend, format: count }) },
};

export function brokerState({ reachable, state, degraded, drained }) {
  if (!reachable) return badge(state === "lost" ? state : "unreachable");
  const shown = degraded && state === "active" ? "degraded" : state;
  return [badge(shown), degraded && tag(degraded), drained && tag("drained")];
}

function disk({ id, disk_total_bytes: total, disk_free_bytes: free }) {
  if (!total || !isKnown(free)) return UNKNOWN;
  const share = 1 - free / total;
  const tone = share > 0.95 ? "bad" : share > 0.85 ? "warn" : "";
  return h("span", { class: "gauge" },
    h(Meter, { share, tone, label: `Used disk of broker ${id}` }), `${bytes(free)} free of ${bytes(total)}`);
}

/** Adds the rows of GET /brokers, which may still be missing, to those of the cluster's status. */
export const withDetails = (brokers, details) =>
  brokers.map((broker) => ({ ...details?.find(({ id }) => id === broker.id), ...broker }));

/** The last load of a broker that sessions or gossip do not reach says nothing about the present. */
const load = (broker) => (broker.reachable && (broker.gossip ?? "alive") === "alive" ? broker.load : null);

export const BROKER = {
  id: {
    title: "Broker",
    cell: ({ id, role }) => [h("a", { href: linkTo("brokers", id) }, `Broker ${id}`), role === "witness" && tag(role)],
  },
  state: { title: "State", kind: "state", cell: brokerState },
  address: {
    title: "Address", kind: "wide",
    cell: ({ address, rack }) => [h("span", null, address ?? UNKNOWN), rack && tag(rack)],
  },
  version: { title: "Version", cell: ({ version }) => version ?? UNKNOWN },
  leads: number("Leads", null, ({ leaderships }) => count(leaderships)),
  replicas: number("Replicas", null, ({ replicas }) => count(replicas)),
  stored: number("Stored", null, (broker) => bytes(broker.disk_record_bytes ?? load(broker)?.stored_bytes)),
  onDisk: number("On disk", null, (broker) => bytes(broker.disk_used_bytes)),
  rate: number("Writes", null, (broker) => byteRate(load(broker)?.bytes_per_second)),
  connections: number("Connections", null, ({ connections }) => count(connections)),
  disk: { title: "Disk", kind: "wide", cell: disk },
};
