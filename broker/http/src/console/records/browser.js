// The records of a topic: a timeline, the filters, and the results. The address holds the filters.

import { Component, h } from "../vendor/preact.mjs";
import { changed, go, parameters } from "../shared/address.js";
import { at, withQuery } from "../shared/api.js";
import { Chart } from "../shared/chart.js";
import { field, valuesOf } from "../shared/dialog.js";
import { compact, dateTime, plural, sum, withZone, zonedTime } from "../shared/format.js";
import { Card, Loaded, button, quiet } from "../shared/parts.js";
import { draw, read } from "../shared/store.js";
import { Results } from "./results.js";

const FILTERS = ["key", "contains", "from", "to", "partition", "header", "field", "order", "isolation"];
const RARE_FILTERS = FILTERS.slice(4);

/** Counts the searches, so that the same filters can be searched again. */
let searches = 0;

export function searchAgain() {
  searches += 1;
  draw();
}

function show(changes) {
  const hash = changed(changes);
  if (hash === changed({})) searchAgain();
  else go(hash);
}

function queryOf({ key, contains, from, to, partition, header, field: member, order, isolation }, isTail) {
  const filters = { key, contains, partition, header, field: member, isolation };
  if (isTail) return filters;
  return { ...filters, from, to, order: order ?? (from ? "oldest" : "newest") };
}

function Timeline({ topic }) {
  const path = at`topics/${topic}/timeline`;
  return h(Loaded, { from: read(withQuery(path, { partition: parameters().partition }), path) }, ({ spans }) => {
    if (spans.length === 0) return null;
    const values = spans.map(({ records }) => records);
    return h(Chart, {
      title: "Timeline", times: spans.map((span) => span.from_ms), series: [{ name: "records", values }],
      format: compact,
      summary: quiet(`${plural(sum(values), "record")} since ${dateTime(spans[0].from_ms)}. Choose a bar to read it.`),
      onPick: (index) => show({ from: zonedTime(spans[index].from_ms), to: zonedTime(spans[index].to_ms), tail: null }),
    });
  });
}

class Filters extends Component {
  state = { showsAll: RARE_FILTERS.some((name) => parameters()[name]) };

  componentDidUpdate({ identity }) {
    if (identity === this.props.identity) return;
    // The address has changed, so the fields take its values. A refresh leaves typed text alone.
    this.form.reset();
    if (RARE_FILTERS.some((name) => parameters()[name])) this.setState({ showsAll: true });
  }

  apply(tail) {
    const { text: contains, ...values } = valuesOf(this.form);
    show({ ...values, contains, from: withZone(values.from), to: withZone(values.to), tail });
  }

  render({ isTail }, { showsAll }) {
    const current = parameters();
    const input = (name, label, placeholder, more) =>
      field(name, label, { value: current[name], placeholder, ...more });
    const onSubmit = (event) => {
      event.preventDefault();
      this.apply(null);
    };
    const none = Object.fromEntries(FILTERS.map((name) => [name, null]));
    return h("form", { class: "filters", role: "search", onSubmit, ref: (element) => { this.form = element; } },
      h("div", { class: "fields" },
        input("key", "Key", "exactly"),
        // An input with the name `contains` would hide that method of its form.
        input("text", "Contains", "any text", { value: current.contains }),
        input("from", "From", "-15m, 14:30, offset"),
        input("to", "Before", "2026-01-31 15:00")),
      h("div", { class: "fields", hidden: !showsAll },
        input("partition", "Partitions", "0,2,5-9"),
        input("header", "Header", "name=value"),
        input("field", "JSON field", "/customer/id=42"),
        input("order", "Order", null, { options: { "": "automatic", newest: "newest first", oldest: "oldest first" } }),
        input("isolation", "Transactions", null, { options: { "": "all records", read_committed: "committed only" } })),
      h("div", { class: "actions" },
        h("button", { class: "primary" }, "Search"),
        button("Live tail", () => this.apply(isTail ? null : "on"), { "aria-pressed": isTail }),
        button("More filters", () => this.setState({ showsAll: !showsAll }),
          { class: "plain", "aria-expanded": showsAll }),
        FILTERS.some((name) => current[name]) && h("a", { href: changed(none) }, "Clear filters")));
  }
}

export function RecordBrowser({ topic, onProduce }) {
  const isTail = Boolean(parameters().tail);
  const query = queryOf(parameters(), isTail);
  const identity = changed({});
  return [
    h(Timeline, { topic }),
    h(Card, null, h(Filters, { identity, isTail }),
      h(Results, { key: `${identity} ${searches}`, topic, query, isTail, onProduce })),
  ];
}
