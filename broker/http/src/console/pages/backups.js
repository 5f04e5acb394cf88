// The restore points, and the topics and groups of one.

import { h } from "../vendor/preact.mjs";
import { offsetsIn, restoreGroup, restoreTopic } from "../dialogs/restore.js";
import { linkTo, parameters } from "../shared/address.js";
import { ask, at, withQuery } from "../shared/api.js";
import { confirmChange, field, openForm } from "../shared/dialog.js";
import { count, dateTime, duration, plural } from "../shared/format.js";
import { Head, Loaded, Note, Tabs, badge, link, primary, quiet, rowAction, sentence, tag } from "../shared/parts.js";
import { mayOnCluster, read } from "../shared/store.js";
import { LocalList } from "../shared/table.js";

const takePoint = () => openForm({
  title: "New restore point", text: "It appears in the list once its records are uploaded.",
  fields: () => field("name", "Name", { hint: "Optional. A named point stays until you delete it." }),
  action: "Create",
  submit: async ({ name }) => {
    const { trouble } = await ask("restore-points", { method: "POST", body: { name: name.trim() || null } });
    if (trouble) throw new Error(`The point is not published yet: ${trouble}`);
  },
});

function deleteAction({ name, path, taken_at: time }) {
  const [title, text] = [name ?? dateTime(time), "The records that only this point has will be lost."];
  const remove = () => ask(at`restore-points/${path}`, { method: "DELETE" });
  return rowAction("Delete", title, () => confirmChange(`Delete the point ${title}?`, text, "Delete", remove));
}

const pointColumns = (now) => [
  { title: "Taken at", cell: (row) => h("a", { href: linkTo("backups", row.path) }, dateTime(row.taken_at)) },
  { title: "Age", kind: "number", cell: (row) => duration(Math.max(now - row.taken_at, 0) / 1000) },
  { title: "Kind", cell: ({ kind, name }) => (name ? `named ${name}` : kind) },
  { title: "Expires by", cell: (row) => (row.kind && !row.expires_at ? quiet("never") : dateTime(row.expires_at)) },
  mayOnCluster("ALTER") && { kind: "actions", cell: deleteAction },
];

export const Backups = () => [
  h(Head, { title: "Backups", facts: "Open a restore point to bring back a topic, or the offsets of a group." },
    mayOnCluster("ALTER") && primary("New point", takePoint)),
  h(Loaded, { from: read("restore-points") }, ({ now, points, trouble, untiered, is_store_local: isLocal }) => [
    trouble && h(Note, null, "The next point is delayed: ", sentence(trouble)),
    untiered.length > 0 && h(Note, null, `The points lack the records of ${plural(untiered.length, "topic")}. `,
      sentence("`remote.backup.all.enable=true` backs up every topic.")),
    isLocal && h(Note, null, "The store is in the broker's data directory, and is lost with it."),
    h(LocalList, {
      noun: "points", columns: pointColumns(now), rows: points, id: ({ path }) => path,
      text: (row) => `${dateTime(row.taken_at)} ${row.kind} ${row.path}`, empty: "The cluster has no restore point.",
    }),
  ]),
];

function topicList(point) {
  const restore = (row) => row.partitions.length > 0 && rowAction("Restore", row.name, () => restoreTopic(point, row));
  const title = ({ name, deleted }) =>
    (deleted ? h("span", null, name, " ", tag("deleted", "warn")) : link("topics", name));
  const size = ({ partitions }) => (partitions.length > 0 ? count(offsetsIn(partitions)) : quiet("not backed up"));
  const columns = [
    { title: "Topic", cell: title },
    { title: "Offsets", kind: "number", cell: size },
    { kind: "actions", cell: restore },
  ];
  const rows = [...point.topics].sort((one, other) => other.deleted - one.deleted);
  return h(LocalList, { noun: "topics", columns, rows, id: ({ name }) => name, empty: "The point has no topic." });
}

function groupList(point) {
  const columns = [
    { title: "Group", cell: ({ id, share }) => h("span", null, id, share && [" ", tag("share")]) },
    { title: "Topics", kind: "wide", cell: ({ topics }) => topics.join(", ") },
    { kind: "actions", cell: (row) => rowAction("Restore", row.id, () => restoreGroup(point, row)) },
  ];
  const empty = "The point has no group.";
  return h(LocalList, { noun: "groups", columns, rows: point.groups, id: ({ id }) => id, empty });
}

/** Shows the restore that this page has ordered. */
function progress({ restoring, epoch }) {
  const note = ({ state, failure }) => h(Note, { tone: { done: "good", failed: "bad" }[state] },
    "Restore of ", link("topics", restoring), ": ", badge(state), failure && [" ", sentence(failure)]);
  return restoring && h(Loaded, { from: read(withQuery(at`topics/${restoring}/restore`, { epoch })) }, note);
}

export function Point({ name }) {
  const entry = read(at`restore-points/${name}`);
  return [
    h(Head, { parent: "Backups", title: entry.data ? dateTime(entry.data.taken_at) : "Restore point", facts: name }),
    progress(parameters()),
    h(Loaded, { from: entry }, (point) => [
      point.left_out.length > 0 && h(Note, null, `The point lacks the newest records of ${point.left_out.join("; ")}.`),
      h(Tabs, { tabs: { Topics: () => topicList(point), Groups: () => groupList(point) } }),
    ]),
  ];
}
