// The open transactions, oldest first, and the groups that they hold back.

import { h } from "../vendor/preact.mjs";
import { linkTo } from "../shared/address.js";
import { count, dateTime, duration, isKnown, sum } from "../shared/format.js";
import { Head, Loaded, Note, badge, joined, link, missingNote, quiet } from "../shared/parts.js";
import { read } from "../shared/store.js";
import { LocalList } from "../shared/table.js";

const NAMES_SHOWN = 8;
const EFFECT = "A consumer with read_committed stops at the first record of an open transaction.";

function some(items, show) {
  if (items.length === 0) return quiet("none");
  const rest = items.length - NAMES_SHOWN;
  return h("span", null, joined(items.slice(0, NAMES_SHOWN).map(show)), rest > 0 && quiet(` and ${count(rest)} more`));
}

const partitionLink = ({ topic, partition, first_offset: from }) =>
  h("a", { href: linkTo("topics", topic, { partition, from }) }, `${topic}-${partition}`);

const COLUMNS = [
  {
    title: "Transactional id",
    cell: (row) => h("span", null, row.transactional_id, " ", quiet(`producer ${row.producer_id}`)),
  },
  { title: "State", kind: "state", cell: ({ state }) => badge(state) },
  {
    title: "Open for", kind: "number",
    cell: (row) => h("span", { title: dateTime(row.started_ms) }, duration(row.age_seconds)),
  },
  { title: "Timeout", kind: "number", cell: ({ timeout_ms: ms }) => duration(isKnown(ms) ? ms / 1000 : null) },
  {
    title: "Records held back", kind: "number",
    cell: (row) => count(sum(row.partitions.map((one) => one.records_held_back))),
  },
  { title: "Partitions", kind: "wide", cell: ({ partitions }) => some(partitions, partitionLink) },
  { title: "Groups that may wait", kind: "wide", cell: ({ groups }) => some(groups, (id) => link("groups", id)) },
];

export const Transactions = () => [
  h(Head, { title: "Transactions", facts: EFFECT }),
  h(Loaded, { from: read("transactions") }, ({ transactions: rows, total, missing }) => [
    missingNote(missing),
    total > rows.length && h(Note, null, `The oldest ${count(rows.length)} of ${count(total)} are listed.`),
    h(LocalList, {
      noun: "transactions", columns: COLUMNS, rows, id: (row) => row.transactional_id,
      empty: missing.length > 0 ? "The transactions are unknown." : "No transaction is open.",
    }),
  ]),
];
