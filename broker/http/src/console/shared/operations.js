// Operations on brokers: their progress, and the dialogs that begin and cancel them.

import { h } from "../vendor/preact.mjs";
import { ask } from "./api.js";
import { confirmChange, field, openForm } from "./dialog.js";
import { bytes, capitalized, duration, isKnown, plural } from "./format.js";
import { Card, Meter, Note, badge, rowAction, sentence } from "./parts.js";
import { mayOnCluster } from "./store.js";
import { Table } from "./table.js";

const aim = ({ kind, broker, with: other, replicas }) => [
  kind, isKnown(broker) && `broker ${broker}`, isKnown(other) && `by broker ${other}`,
  isKnown(replicas) && `to ${plural(replicas, "replica")}`,
].filter(Boolean).join(" ");

function progressOf({ number, kind, state, moved, progress }) {
  if (state !== "running") return kind !== "drain" && `${plural(moved, "partition")} moved`;
  if (!progress) return "No report yet";
  const { partitions_left: left, bytes_left: bytesLeft, seconds_left: seconds, waits_for: obstacle } = progress;
  const cause = obstacle && h(Note, null, sentence(capitalized(obstacle)));
  if (kind === "drain") return [left === 0 ? "Drained" : `${plural(left, "leadership")} to hand over`, cause];
  const total = progress.bytes_total;
  const share = total > 0 ? 1 - bytesLeft / total : moved / Math.max(moved + left, 1);
  const time = seconds ? `, ${duration(seconds)} left` : "";
  return [
    h("span", { class: "gauge" }, h(Meter, { share, role: "progressbar", label: `Progress of operation ${number}` }),
      `${bytes(bytesLeft)} to copy, ${plural(left, "partition")} to move${time}`),
    cause,
  ];
}

function cancel(operation) {
  const { number, kind } = operation;
  const text = kind === "drain"
    ? "The broker may lead partitions again." : "Finished moves stay, and the others return to their brokers.";
  const submit = () => ask(`cluster/operations/${number}`, { method: "DELETE" });
  confirmChange(`End operation ${number} (${aim(operation)})?`, text, "End it", submit);
}

export function Operations({ operations }) {
  const end = (one) => one.state === "running" && rowAction("End", `operation ${one.number}`, () => cancel(one));
  const columns = [
    { title: "Operation", cell: (one) => `${one.number}. ${capitalized(aim(one))}` },
    { title: "State", kind: "state", cell: ({ state }) => badge(state) },
    { title: "Progress", kind: "wide", cell: progressOf },
    mayOnCluster("ALTER") && { kind: "actions", cell: end },
  ];
  return h(Card, { title: "Operations" },
    h(Table, { columns, rows: operations, id: ({ number }) => number, empty: "There has been no operation." }));
}

const begin = (body) => ask("cluster/operations", { method: "POST", body });
const rateField = () =>
  field("rate", "Copy at most, in MB/s",
    { type: "number", min: 0.001, step: "any", placeholder: "the cluster's default" });
const rateOf = (rate) => (rate ? Math.round(rate * 1e6) : null);

export const drain = (broker) => openForm({
  title: `Drain broker ${broker}?`,
  text: "It hands over its leaderships and keeps its replicas, until it restarts or you end the operation.",
  fields: () => field("force", "Drain it even if its stop would cause an outage", { type: "checkbox" }),
  action: "Drain", submit: ({ force }) => begin({ kind: "drain", broker, force: Boolean(force) }),
});

export const undrain = (broker) => confirmChange(`End the drain of broker ${broker}?`,
  "It may lead partitions again, and the same cause does not drain it for an hour.", "End it",
  () => ask(`brokers/${broker}/drain`, { method: "DELETE" }));

export const decommission = (broker) => openForm({
  title: `Decommission broker ${broker}?`,
  text: "Its replicas move to the other brokers. Then it leaves the cluster for good.",
  fields: () =>
    [rateField(), field("reduce", "Partitions may lose a replica if too few brokers remain", { type: "checkbox" })],
  action: "Decommission", danger: true,
  submit: ({ rate, reduce }) =>
    begin({ kind: "decommission", broker, reduce_replicas: Boolean(reduce), bytes_per_second: rateOf(rate) }),
});

export const rebalance = () => openForm({
  title: "Rebalance the cluster?",
  text: "Replicas move until they are spread evenly over the brokers.",
  fields: () => [
    rateField(),
    field("replicas", "Give each partition at least this many replicas",
      { type: "number", min: 1, placeholder: "as now" }),
  ],
  action: "Rebalance",
  submit: ({ rate, replicas }) =>
    begin({ kind: "rebalance", replicas: replicas ? Number(replicas) : null, bytes_per_second: rateOf(rate) }),
});
