// The charts of the last hour or day, for the cluster, a broker, a topic or a group.

import { h } from "../vendor/preact.mjs";
import { parameters } from "./address.js";
import { withQuery } from "./api.js";
import { Chart, timeTop } from "./chart.js";
import { byteRate, bytes, compact, duration, isKnown, millis, perSecond } from "./format.js";
import { Choice, Loaded, missingNote } from "./parts.js";
import { read } from "./store.js";

const CHARTS = {
  traffic: { title: "Traffic", format: byteRate, names: { bytes_in: "in", bytes_out: "out" } },
  records: { title: "Records", format: perSecond, names: { records_in: "in", records_out: "out" } },
  latency: { title: "Produce latency", format: millis, names: { produce_p99_ms: "p99" } },
  disk: { title: "Disk", format: bytes, names: { disk_used_bytes: "used" } },
  size: { title: "Size", format: bytes, names: { bytes: "stored" } },
  lagSeconds: { title: "Lag in time", format: duration, names: { lag_seconds: "behind" }, top: timeTop },
  lag: { title: "Lag in records", format: compact, names: { lag: "unread" } },
};

/** The charts of a young cluster begin at its first sample, but span at least this many. */
const SAMPLES_MIN = 30;

const range = () => (parameters().range === "24h" ? "24h" : "1h");

const RANGES = { "1h": "Last hour", "24h": "Last day" };

export const RangeChoice = () => h(Choice, { label: "Time range", name: "range", options: RANGES, current: range() });

/**
 * Shows the `charts` with these names. `of` is the query that selects a broker, topic or group. `now` has the page's
 * own figures by series. They replace the last sample in the legend, which is older and would contradict them.
 */
export function History({ of, charts, now = {} }) {
  const entry = read(withQuery("history", { range: range(), ...of }), withQuery("history", { ...of }));
  return h(Loaded, { from: entry }, ({ start_ms: start, step_ms: step, series, missing }) => {
    const all = Object.values(series);
    const length = Math.max(...all.map((values) => values.length), 1);
    const firsts = all.map((values) => values.findIndex(isKnown)).filter((at) => at >= 0);
    const first = Math.max(Math.min(...firsts, length - SAMPLES_MIN), 0);
    const times = Array.from({ length: length - first }, (_, at) => start + (first + at) * step);
    const chart = ({ names, ...rest }) => h(Chart, {
      ...rest, times,
      series: Object.entries(names).map(([key, name]) =>
        ({ name, values: series[key]?.slice(first) ?? [], now: now[key] })),
    });
    return [h("div", { class: "charts" }, charts.map((name) => chart(CHARTS[name]))), missingNote(missing)];
  });
}
