// Tables, and the filter, order and page of a list. On a narrow screen the style sheet turns rows into cards.

import { h } from "../vendor/preact.mjs";
import { parameters, setParameters } from "./address.js";
import { count } from "./format.js";
import { Card, Empty, button, figure } from "./parts.js";

export const PAGE_ROWS = 50;

/** The filter, order and page in the address, as the paged routes take them. */
export function listQuery(defaultSort) {
  const { q, sort = defaultSort, offset } = parameters();
  return { q, sort, offset: Math.max(Number.parseInt(offset, 10) || 0, 0), limit: PAGE_ROWS };
}

const sortBy = (sort) => setParameters({ sort, offset: null });
const field = (sort) => sort?.replace(/^-/, "");
const reversed = (sort) => (sort.startsWith("-") ? field(sort) : `-${sort}`);

function heading(column, sort) {
  const attributes = { scope: "col", class: column.kind };
  if (column.kind === "actions") return h("th", attributes, h("span", { class: "unseen" }, "Actions"));
  if (!sort || !column.sort) return h("th", attributes, column.title);
  const isCurrent = field(sort) === field(column.sort);
  const direction = sort.startsWith("-") ? "descending" : "ascending";
  return h("th", { ...attributes, "aria-sort": isCurrent ? direction : undefined },
    button(column.title, () => sortBy(isCurrent ? reversed(sort) : column.sort)));
}

/**
 * A column has a `title` and a function `cell`. Its `kind` may be "number", "state", "wide" or "actions". Its `sort` is
 * the order that a first click asks for. `id` names a row, so that a refresh keeps its elements, focus and selection.
 */
export function Table({ columns: all, rows, id, empty, sort }) {
  if (rows.length === 0) return h(Empty, null, empty);
  const columns = all.filter(Boolean);
  const cell = (row, column) => {
    const content = figure(column.cell(row));
    return h("td", { class: column.kind, "data-title": column.title }, content !== "" && content);
  };
  return h("div", { class: "rows" }, h("table", null,
    h("thead", null, h("tr", null, columns.map((column) => heading(column, sort)))),
    h("tbody", null, rows.map((row) => h("tr", { key: id(row) }, columns.map((column) => cell(row, column)))))));
}

function Pager({ total }) {
  const { offset } = listQuery();
  if (total <= PAGE_ROWS && offset === 0) return null;
  const step = (text, to, disabled) => button(text, () => setParameters({ offset: to || null }), { disabled });
  const end = Math.min(offset + PAGE_ROWS, total);
  return h("div", { class: "bar foot" },
    h("span", { class: "quiet" }, `${count(Math.min(offset + 1, end))} to ${count(end)} of ${count(total)}`),
    h("div", { class: "actions" },
      step("Previous", Math.max(Math.min(offset, total) - PAGE_ROWS, 0), offset === 0),
      step("Next", offset + PAGE_ROWS, end === total)));
}

/** Cards have no column heads to click, so narrow screens get this menu. */
function sortMenu(columns, sort) {
  const option = (column) =>
    h("option", { value: column.sort, selected: field(column.sort) === field(sort) }, `Sort: ${column.title}`);
  return h("select", { class: "narrow", "aria-label": "Order", onChange: (event) => sortBy(event.target.value) },
    columns.filter((column) => column?.sort).map(option));
}

/** One page of a list of `total` rows, with its filter. `noun` names the rows, in the plural. */
export function PagedList({ noun, total, title, tools, ...table }) {
  const { q = "" } = listQuery();
  const filter = h("input", {
    type: "search", placeholder: `Filter ${noun}`, "aria-label": `Filter ${noun}`, value: q, spellcheck: false,
    onInput: (event) => setParameters({ q: event.target.value, offset: null }),
  });
  const empty = total > 0 ? "This page is past the end." : q ? `No ${noun} match “${q}”.` : table.empty;
  return h(Card, { title, tools: [filter, table.sort && sortMenu(table.columns, table.sort), tools] },
    h(Table, { ...table, empty }), h(Pager, { total }));
}

/** A list whose rows are all at hand. The filter searches `text` of a row, by default its `id`. */
export function LocalList({ rows, text, ...list }) {
  const { q = "", offset } = listQuery();
  const found = rows.filter((row) => String((text ?? list.id)(row)).toLowerCase().includes(q.toLowerCase()));
  return h(PagedList, { ...list, rows: found.slice(offset, offset + PAGE_ROWS), total: found.length });
}
