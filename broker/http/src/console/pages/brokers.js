// The brokers, and the operations on them.

import { h } from "../vendor/preact.mjs";
import { BROKER, withDetails } from "../shared/columns.js";
import { Operations, decommission, drain, rebalance, undrain } from "../shared/operations.js";
import { Card, Head, Loaded, Note, primary, rowAction, sentence } from "../shared/parts.js";
import { mayOnCluster, read } from "../shared/store.js";
import { Table } from "../shared/table.js";

export const mayDrain = ({ state, reachable }) => mayOnCluster("ALTER") && state === "active" && reachable;
export const mayUndrain = ({ drained }) => mayOnCluster("ALTER") && drained;
export const mayDecommission = ({ state }) => mayOnCluster("ALTER") && state !== "leaving";

function facts({ acceptors, feature_level: level, finalized }) {
  const votes =
    `Metadata changes need a majority of ${acceptors.length === 1 ? "broker" : "brokers"} ${acceptors.join(", ")}`;
  return `${votes} · feature level ${level}${finalized ? "" : ", not finalized"}`;
}

function notes({ finalized, outdated_brokers: outdated, majority_reachable: hasMajority, open, warnings }) {
  const upgrade = outdated.length > 0
    ? `These brokers are not upgraded: ${outdated.join(", ")}.` : "`millrace cluster finalize` ends the upgrade.";
  return [
    !hasMajority && "No majority of the acceptors is reachable, so topics, settings and brokers cannot change.",
    !open && "The cluster serves no client until a majority of its founders has joined.",
    !finalized && upgrade,
    ...warnings,
  ].filter(Boolean).map((text) => h(Note, null, sentence(text)));
}

const actions = (broker) => [
  mayDrain(broker) && rowAction("Drain", `broker ${broker.id}`, () => drain(broker.id)),
  mayUndrain(broker) && rowAction("Undrain", `broker ${broker.id}`, () => undrain(broker.id)),
  mayDecommission(broker) && rowAction("Decommission", `broker ${broker.id}`, () => decommission(broker.id)),
];

export function Brokers() {
  const entry = read("cluster/status");
  const details = mayOnCluster("DESCRIBE") ? read("brokers").data : null;
  const { id, state, address, version, leads, replicas, stored, onDisk, disk } = BROKER;
  const columns = [id, state, address, version, leads, replicas, stored, onDisk, disk,
    mayOnCluster("ALTER") && { kind: "actions", cell: actions }];
  return [
    h(Head, { title: "Brokers", facts: entry.data && facts(entry.data) },
      mayOnCluster("ALTER") && primary("Rebalance", rebalance)),
    h(Loaded, { from: entry }, (status) => [
      h("div", { class: "stack" }, notes(status)),
      h(Card, null, h(Table, { columns, rows: withDetails(status.brokers, details), id: (broker) => broker.id })),
      h(Operations, { operations: [...status.operations, ...status.ended_operations.toReversed()] }),
    ]),
  ];
}
