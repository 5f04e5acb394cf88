// One broker: its traffic, clients and settings.

import { h } from "../vendor/preact.mjs";
import { at } from "../shared/api.js";
import { BROKER, brokerState } from "../shared/columns.js";
import { bytes, count, plural } from "../shared/format.js";
import { History, RangeChoice } from "../shared/history.js";
import { Operations, decommission, drain, undrain } from "../shared/operations.js";
import { Figures, Head, Loaded, Note, Tabs, button, quiet } from "../shared/parts.js";
import { Settings } from "../shared/settings.js";
import { read } from "../shared/store.js";
import { LocalList } from "../shared/table.js";
import { mayDecommission, mayDrain, mayUndrain } from "./brokers.js";

const CLIENT_COLUMNS = [
  { title: "Client id", cell: ({ client_id: id }) => id || quiet("none") },
  { title: "User", cell: ({ principal }) => principal?.replace(/^User:/, "") },
  { title: "Host", cell: ({ host }) => host },
  { title: "Connections", kind: "number", cell: ({ connections }) => count(connections) },
];

function facts({ address, peer_address: peer, rack, role, acceptor, gossip, witnesses }, version) {
  return [
    address, peer && `peers on ${peer}`, rack && `rack ${rack}`, version && `version ${version}`,
    role === "witness" && "stores no records", witnesses > 0 && `witness of ${plural(witnesses, "partition")}`,
    acceptor && "acceptor", gossip && `seen as ${gossip}`,
  ].filter(Boolean).join(" · ");
}

const stopNote = (verdict) => verdict?.obstacles.length > 0 && h(Note, null, `${verdict.obstacles[0].summary}.`);

function body(broker, operations, details) {
  const whole = { ...details.data, ...broker };
  const figure = ({ title, cell }) => [title, cell(whole)];
  const { leads, replicas, stored, onDisk, connections } = BROKER;
  const figures = [leads, replicas, stored, onDisk, connections].map(figure);
  const clientList = ({ clients }) => h(LocalList, {
    noun: "clients", columns: CLIENT_COLUMNS, rows: clients ?? [],
    id: (one) => `${one.client_id} ${one.principal} ${one.host}`,
    empty: clients ? "No client is connected." : "The clients of this broker are unknown.",
  });
  const settings = ({ configs }) => h(Settings, {
    configs: configs ?? [], empty: "The settings need a reachable broker, and DESCRIBE_CONFIGS on the cluster.",
  });
  const tabs = {
    Traffic: () =>
      [h(RangeChoice), h(History, { of: { broker: broker.id }, charts: ["traffic", "records", "latency", "disk"] })],
    Clients: () => h(Loaded, { from: details }, clientList),
    Settings: () => h(Loaded, { from: details }, settings),
  };
  return [
    broker.set_aside.length > 0
      && h(Note, null, `It has set committed records aside, of ${broker.set_aside.join(", ")}.`),
    broker.reachable && stopNote(read(`cluster/may-stop?broker=${broker.id}`).data),
    h(Figures, { items: [...figures, ["Free disk", bytes(whole.disk_free_bytes)]] }),
    operations.length > 0 && h(Operations, { operations }),
    h(Tabs, { tabs }),
  ];
}

export function Broker({ name }) {
  const [status, details] = [read("cluster/status"), read(at`brokers/${name}`)];
  const broker = status.data?.brokers.find(({ id }) => String(id) === name);
  const head = { parent: "Brokers", title: `Broker ${name}` };
  return [
    h(Head, broker ? { ...head, state: brokerState(broker), facts: facts(broker, details.data?.version) } : head,
      broker && mayDecommission(broker) && button("Decommission", () => decommission(broker.id), { class: "danger" }),
      broker && mayUndrain(broker) && button("Undrain", () => undrain(broker.id)),
      broker && mayDrain(broker) && button("Drain", () => drain(broker.id))),
    h(Loaded, { from: status }, ({ operations }) => (broker
      ? body(broker, operations.filter((one) => one.broker === broker.id), details)
      : h(Note, { tone: "bad" }, `There is no broker ${name}.`))),
  ];
}
