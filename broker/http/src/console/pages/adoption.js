// The link to another cluster: the progress of its topics, its problems, and its jobs.

import { h } from "../vendor/preact.mjs";
import {
  endLink, giveBack, lines, linkSource, offsets, passedOver, promote, recopy, setting, verify,
} from "../dialogs/adoption.js";
import { linkTo } from "../shared/address.js";
import { ask, at, withQuery } from "../shared/api.js";
import { confirmChange } from "../shared/dialog.js";
import { UNKNOWN, capitalized, count, dateTime, duration, perSecond, plural } from "../shared/format.js";
import {
  Card, Empty, Figures, Head, Loaded, Meter, badge, button, link, primary, rowAction, tag,
} from "../shared/parts.js";
import { mayOnCluster, read } from "../shared/store.js";
import { LocalList, PagedList, Table, listQuery } from "../shared/table.js";

const isPromoted = ({ state }) => state.startsWith("promot");
const copies = (row) => !isPromoted(row) && row.state !== "unlinked" && row.state !== "stopped";
const lag = (row) => (row.unknown === 0 ? count(row.lag) : row.lag > 0 ? `at least ${count(row.lag)}` : UNKNOWN);
const age = (row) => (row.unknown > 0 && row.lag_seconds === 0 ? UNKNOWN : duration(row.lag_seconds));

const bar = (label, done, total, seconds) => h("span", { class: "gauge" },
  h(Meter, { share: total > 0 ? done / total : 1, role: "progressbar", label: `Progress of ${label}` }),
  seconds > 0 && `${duration(seconds)} left`);

const STATE = { title: "State", kind: "state", sort: "state", cell: ({ state }) => badge(state) };
const LAG = [
  { title: "Behind", kind: "number", sort: "-lag_seconds", cell: (row) => copies(row) && age(row) },
  { title: "Records to copy", kind: "number", sort: "-lag", cell: (row) => copies(row) && lag(row) },
];

const recopyAction = (name) => rowAction("Recopy", name, () => recopy(name));

function topicList({ topics, total, link: source }, sort) {
  const actions = (row) => [
    isPromoted(row)
      ? source && rowAction("Return", row.name, () => giveBack(row.name))
      : rowAction("Promote", row.name, () => promote(row.name)),
    source && recopyAction(row.name),
  ];
  const progress = (row) =>
    copies(row) && (row.unknown > 0 ? UNKNOWN : bar(row.name, row.copied, row.copied + row.lag, row.seconds_left));
  const columns = [
    { title: "Topic", sort: "name", cell: ({ name, fenced }) => [link("adoption", name), fenced && tag("fenced")] },
    STATE,
    { title: "Partitions", kind: "number", sort: "-partitions", cell: ({ partitions }) => count(partitions) },
    ...LAG,
    { title: "Progress", kind: "wide", cell: progress },
    mayOnCluster("ALTER") && { kind: "actions", cell: actions },
  ];
  const empty = "No topic is mirrored yet.";
  return h(PagedList, { noun: "topics", columns, rows: topics, total, id: ({ name }) => name, sort, empty });
}

const figures = ({ progress, mirrors, groups, offsets_age_seconds: offsetsAge }) => h(Figures, {
  items: [
    ["Mirrors", count(mirrors)],
    ["Records to copy", lag(progress)],
    ["Speed", perSecond(progress.copied_per_second)],
    ["Time left", duration(progress.seconds_left)],
    [`Offsets of ${plural(groups, "group")}`, offsetsAge === null ? "not copied" : `${duration(offsetsAge)} old`],
  ],
});

function findings(status) {
  const stop = ({ topic, partition, state, cause }) => `${topic}-${partition} is ${state}: ${cause}`;
  const parts = [
    lines("Stopped partitions", status.stopped.map(stop), { open: true, total: status.stopped_count }),
    lines("At the source above the cut, and missing here", status.stray.map(offsets),
      { open: true, total: status.stray_count }),
    lines("Deleted at the source, and never copied", status.gaps.map(offsets),
      { open: true, total: status.gaps_count }),
    lines("ACLs and quotas are not copied", status.missing_permissions),
    lines("Errors", status.errors, { open: true }),
    lines("Offsets wait for the records of", [status.offsets_wait_for].filter(Boolean)),
    lines("Groups that have committed here, and keep their offsets", status.moved_groups),
    lines("Settings left out", status.left_out.map(setting)),
  ];
  return parts.some(Boolean) && h(Card, { title: "Findings" }, parts);
}

function existingList({ existing, existing_count: total }) {
  const columns = [
    { title: "Topic", cell: (name) => link("topics", name) },
    mayOnCluster("ALTER") && { kind: "actions", cell: recopyAction },
  ];
  return total > 0 && h(Card, { title: `Not mirrored, since the name exists here: ${plural(total, "topic")}` },
    h(Table, { columns, rows: existing, id: (name) => name }));
}

function jobList(jobs) {
  const cancel = ({ kind }) => confirmChange(`Stop the job ${kind}?`, "You can run it again later.", "Stop it",
    () => ask("adoption/jobs", { method: "DELETE" }));
  const work = (job) => `${plural(job.records, "record")} of ${plural(job.topics, "topic")}`;
  const outcome = (job) => [
    job.state === "running"
      ? bar(job.kind, job.offsets_done, Math.max(job.offsets, 1), job.seconds_left)
      : `${work(job)} in ${duration(job.seconds)}`,
    lines("Differences", job.differences, { open: job === jobs[0] }),
    lines("Errors", job.errors, { open: job === jobs[0] }),
    lines("Warnings", job.warnings),
    job === jobs[0] && passedOver(job.unmet),
  ];
  const stop = (job) => job.state === "running" && rowAction("Stop", job.kind, () => cancel(job));
  const columns = [
    { title: "Job", cell: ({ kind }) => capitalized(kind) },
    STATE,
    { title: "Started", cell: (job) => dateTime(job.started_at) },
    { title: "Progress", kind: "wide", cell: outcome },
    mayOnCluster("ALTER") && { kind: "actions", cell: stop },
  ];
  return jobs.length > 0 && h(Card, { title: "Jobs" }, h(Table, { columns, rows: jobs, id: ({ id }) => id }));
}

const pageActions = ({ link: source, mirrors, progress }) => [
  source && button("End link", () => endLink(mirrors), { class: "danger" }),
  source ? button("Change link", () => linkSource(source)) : primary("Adopt a cluster", () => linkSource()),
  source && progress && button("Verify", verify),
  mirrors > 0 && (source ? primary : button)("Promote", () => promote()),
];

const NO_LINK = "This cluster follows no other. A link copies the topics of a Kafka or Millrace cluster at the same "
  + "offsets, with their groups, ACLs and quotas.";

export function Adoption() {
  const query = listQuery("state");
  const [entry, jobs] = [read(withQuery("adoption", query), "adoption"), read("adoption/jobs")];
  const { link: source, progress } = entry.data ?? {};
  const facts = source && `${source.addresses.join(", ")} · cluster ${source.cluster_id} · topics ${source.pattern}`;
  return [
    h(Head, { title: "Adoption", state: progress && badge(progress.state), facts },
      entry.data && mayOnCluster("ALTER") && pageActions(entry.data)),
    h(Loaded, { from: entry }, (status) => [
      source ? status.mirrors > 0 && figures(status) : h(Card, null, h(Empty, null, NO_LINK)),
      findings(status),
      jobs.data && jobList(jobs.data),
      (source || progress) && topicList(status, query.sort),
      existingList(status),
    ]),
  ];
}

export function AdoptedTopic({ name }) {
  const columns = (rows) => [
    { title: "Partition", cell: ({ partition }) => `Partition ${partition}` },
    STATE,
    { title: "End here", kind: "number", cell: ({ end }) => count(end) },
    { title: "End of the source", kind: "number", cell: (row) => count(row.source_end) },
    ...(rows.some(isPromoted) ? [{ title: "Cut", kind: "number", cell: ({ cut }) => count(cut) }] : LAG),
    rows.some(({ cause }) => cause) && { title: "Cause", kind: "wide", cell: ({ cause }) => capitalized(cause ?? "") },
  ];
  return [
    h(Head, { parent: "Adoption", title: name }, h("a", { href: linkTo("topics", name) }, "Records and settings")),
    h(Loaded, { from: read(at`adoption/topics/${name}`) }, (rows) =>
      h(LocalList, { noun: "partitions", columns: columns(rows), rows, id: ({ partition }) => partition })),
  ];
}
