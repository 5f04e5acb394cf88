// One group: its lag, the owner and position of each partition, its members, and a streams group's tasks.

import { h } from "../vendor/preact.mjs";
import { address, linkTo } from "../shared/address.js";
import { at } from "../shared/api.js";
import { lagRecords, lagTime } from "../shared/columns.js";
import { openDialog } from "../shared/dialog.js";
import { count, duration, isKnown } from "../shared/format.js";
import { History, RangeChoice } from "../shared/history.js";
import { Card, Figures, Head, Loaded, Note, badge, button, link, mono, primary, quiet } from "../shared/parts.js";
import { read } from "../shared/store.js";
import { LocalList, Table } from "../shared/table.js";
import { deleteGroup } from "./groups.js";
import { Jobs } from "./jobs.js";
import { Reset } from "../dialogs/reset.js";

/** The protocol has Java's form of an address, which begins with a slash. */
const hostOf = (member) => h("span", { class: "whole" }, member.client_host.replace(/^\//, ""));

/** Workers that take their jobs over HTTP, as `millrace queue work` does, are no members of their group. */
const hasOnlyWorkers = (group, queue) => group?.members.length === 0 && queue?.workers > 0;

function partitionList({ offsets, members }, queue) {
  const byId = new Map(members.map((member) => [member.id, member]));
  const owner = ({ member: id }) => {
    const member = byId.get(id);
    return member ? h("span", { title: id }, member.client_id, " ", quiet(hostOf(member))) : id ?? quiet("none");
  };
  const next = ({ topic, partition, next_offset: from, lag }) => isKnown(from) && lag !== 0
    && h("a", { href: linkTo("topics", topic, { partition, from }) }, "Next unread");
  const number = (title, cell) => ({ title, cell, kind: "number" });
  const columns = [
    { title: "Topic", cell: ({ topic }) => link("topics", topic) },
    number("Partition", ({ partition }) => partition),
    !hasOnlyWorkers({ members }, queue) && { title: "Owner", kind: "wide", cell: owner },
    number("Committed", ({ offset }) => (offset < 0 ? quiet("none") : count(offset))),
    number("End", (row) => count(row.high_watermark)),
    number("Records", lagRecords),
    number("Behind", lagTime),
    { kind: "actions", cell: next },
  ];
  return h(LocalList, {
    title: "Partitions", noun: "partitions", columns, rows: offsets, id: (row) => `${row.topic}-${row.partition}`,
    empty: "The group has no committed offsets.",
  });
}

function memberList({ members, offsets }) {
  const columns = [
    { title: "Client", cell: (member) => member.client_id },
    { title: "Host", kind: "wide", cell: hostOf },
    { title: "Instance", cell: (member) => member.instance_id },
    { title: "Member id", kind: "wide", cell: ({ id }) => mono(id) },
    { title: "Partitions", kind: "number", cell: ({ id }) => count(offsets.filter((row) => row.member === id).length) },
  ];
  return h(Card, { title: "Members" },
    h(Table, { columns, rows: members, id: ({ id }) => id, empty: "The group has no members." }));
}

const listed = (names) => (names.length > 0 ? names.join(", ") : quiet("none"));

function taskList({ members }) {
  const columns = [
    { title: "Member id", cell: ({ id }) => mono(id) },
    { title: "Process id", kind: "wide", cell: (member) => mono(member.process_id) },
    { title: "Active", cell: (member) => listed(member.active_tasks) },
    { title: "Standby", cell: (member) => listed(member.standby_tasks) },
  ];
  return h(Card, { title: "Tasks" },
    h(Table, { columns, rows: members, id: ({ id }) => id, empty: "No member runs a task." }));
}

function topology({ subtopologies }) {
  const columns = [
    { title: "Subtopology", cell: ({ id }) => id },
    { title: "Reads", cell: (part) => listed(part.input_topics) },
    { title: "Changelogs", cell: (part) => listed(part.changelog_topics) },
  ];
  return h(Card, { title: "Topology" },
    h(Table, { columns, rows: subtopologies, id: ({ id }) => id, empty: "The group has no topology." }));
}

function catchUp({ total_lag: lag, catch_up_seconds: seconds, lag_grows: grows }) {
  if (lag === 0) return "caught up";
  if (isKnown(seconds)) return duration(seconds);
  return grows ? "falling behind" : quiet("no estimate");
}

function figures(group, queue) {
  return h(Figures, {
    items: [
      ["Behind", lagTime(group)],
      ["Unread records", lagRecords(group)],
      ["Catches up in", catchUp(group)],
      queue ? ["Workers", count(queue.workers)] : ["Members", count(group.members.length)],
    ],
  });
}

export function Group({ name: id }) {
  const [entry, rights] = [read(at`groups/${id}`), read(at`session?group=${id}`)];
  const group = entry.data;
  const queue = group?.group_type === "share" ? read(at`queues/${id}`).data : null;
  const isWorked = hasOnlyWorkers(group, queue);
  const state = group && badge(isWorked ? "active" : group.state);
  const parent = address().section === "queues" ? "Queues" : "Groups";
  const may = (operation) => group && rights.data?.group_operations.includes(operation);
  const facts = group && [
    `${group.group_type} protocol`, !group.streams && group.protocol_type,
    group.assignor && `${group.assignor} assignor`,
  ];
  const reset = () => openDialog(Reset, { id, topics: [...new Set(group.offsets.map(({ topic }) => topic))] });
  return [
    h(Head, { parent, title: id, state, facts: facts?.filter(Boolean).join(" · ") },
      group && h(RangeChoice),
      may("DELETE") && button("Delete", () => deleteGroup(id), { class: "danger" }),
      may("READ") && primary("Reset offsets", reset)),
    h(Loaded, { from: entry }, () => [
      group.group_type === "share" && h(Jobs, { id, mayRead: may("READ"), mayPurge: may("DELETE") }),
      group.streams?.not_ready_reason && h(Note, null, `The group is not ready: ${group.streams.not_ready_reason}.`),
      figures(group, queue),
      h(History, {
        of: { group: id }, charts: ["lagSeconds", "lag"], now: { lag_seconds: lagTime(group), lag: lagRecords(group) },
      }),
      partitionList(group, queue),
      !isWorked && memberList(group),
      group.streams && taskList(group.streams),
      group.streams && topology(group.streams),
    ]),
  ];
}
