// Charts in SVG: lines, bars and sparklines. A value that is null is a gap.

import { Component, h } from "../vendor/preact.mjs";
import { dateTime, isKnown, localParts } from "./format.js";
import { button, figure } from "./parts.js";

/** The plot is stretched to its box, so these units are no pixels. */
const SIZE = 1000;
const STRETCHED = { viewBox: `0 0 ${SIZE} ${SIZE}`, preserveAspectRatio: "none" };
const KEY_STEPS = { ArrowLeft: -1, ArrowRight: 1, ArrowDown: -1, ArrowUp: 1, PageDown: -10, PageUp: 10 };

/** Returns a top for the axis whose half is a round number too. */
function roundTop(largest) {
  const power = 10 ** Math.floor(Math.log10(largest));
  return [1, 1.2, 1.6, 2, 3, 4, 6, 8, 10].map((factor) => factor * power).find((top) => top >= largest);
}

/** Returns the top for an axis of seconds. */
export const timeTop = (largest) =>
  [2, 10, 30, 60, 120, 240, 600, 1200, 1800, 3600, 7200, 14_400, 43_200, 86_400].find((top) => top >= largest)
  ?? 172_800 * Math.ceil(largest / 172_800);

/** Draws each run of known values as a line over a faint area, and a value between two gaps as a dot. */
function line(values, top) {
  const runs = [[]];
  values.forEach((value, at) => {
    const point = [(SIZE * at) / Math.max(values.length - 1, 1), SIZE * (1 - value / top)];
    if (isKnown(value)) runs.at(-1).push(point.map((part) => part.toFixed(1)));
    else if (runs.at(-1).length > 0) runs.push([]);
  });
  const paths = runs.filter((run) => run.length > 0).map((run) => [`M${run.join("L")}h0`, run[0][0]]);
  return [
    h("path", { class: "area", d: paths.map(([path, left]) => `${path}V${SIZE}H${left}Z`).join("") }),
    h("path", { class: "line", d: paths.map(([path]) => path).join("") }),
    h("path", { class: "line dots", d: runs.filter((run) => run.length === 1).map((run) => `M${run}h0`).join("") }),
  ];
}

function bars(values, top, current) {
  const width = SIZE / values.length;
  return values.map((value, at) => {
    // A span with few records must still differ from an empty one.
    const height = value > 0 ? Math.max((SIZE * value) / top, 30) : 0;
    const box = { x: (at + 0.1) * width, width: 0.8 * width, y: SIZE - height, height };
    return h("rect", { class: at === current ? "column current" : "column", ...box });
  });
}

/** A small line for a row. The page behind the row has the same values as a full chart. */
export function Sparkline({ values, format }) {
  const known = (values ?? []).filter(isKnown);
  if (known.length < 2) return null;
  const label = `From ${format(known[0])} to ${format(known.at(-1))}`;
  return h("svg", { class: "sparkline series-0", role: "img", "aria-label": label, ...STRETCHED },
    line(values, Math.max(...known, 1)));
}

function timeLabels(times) {
  const span = times.at(-1) - times[0];
  const label = (ms) => {
    const [day, time, fraction] = localParts(ms);
    if (span < 3000) return time + fraction;
    if (span > 30 * 86_400_000) return day;
    return span > 86_400_000 ? `${day.slice(5)} ${time.slice(0, 5)}` : time.slice(0, span < 240_000 ? 8 : 5);
  };
  return [0, 1, 2, 3].map((third) => h("span", null, label(times[0] + (span * third) / 3)));
}

/**
 * A chart of `series` ([{ name, values }]) over `times`. The pointer or the arrow keys choose a time, and the legend
 * shows its values. With `onPick` it has bars, and a click or Enter passes on the index of one.
 * Until a time is chosen, the legend shows the `now` of a series, or else its newest value.
 */
export class Chart extends Component {
  /** The cursor is a time and not an index, so that it stays on its sample when a refresh moves the series. */
  state = { time: null, asTable: false };

  moveTo(index) {
    const { times } = this.props;
    this.setState({ time: times[Math.min(Math.max(index, 0), times.length - 1)] });
  }

  indexAt(event) {
    const { left, width } = event.currentTarget.getBoundingClientRect();
    const [share, { length }] = [Math.min(Math.max((event.clientX - left) / width, 0), 0.9999), this.props.times];
    return this.props.onPick ? Math.floor(share * length) : Math.round(share * (length - 1));
  }

  press(event, index) {
    const step = { ...KEY_STEPS, Home: -Infinity, End: Infinity }[event.key];
    if (event.key === "Enter") this.props.onPick?.(index);
    if (step === undefined) return;
    event.preventDefault();
    this.moveTo(index + step);
  }

  plot(index, isChosen) {
    const { title, times, series, format, onPick, top: topOf = roundTop } = this.props;
    const top = topOf(Math.max(...series.flatMap(({ values }) => values.filter(isKnown)), 2));
    const readings = series.map(({ name, values }) => `${name} ${format(values[index])}`);
    const x = (SIZE * index) / Math.max(times.length - 1, 1);
    const leave = () => this.setState({ time: null });
    const slider = {
      role: "slider", tabindex: 0, "aria-label": title, "aria-valuemin": 0, "aria-valuemax": times.length - 1,
      "aria-valuenow": index, "aria-valuetext": `${dateTime(times[index])}: ${readings.join(", ")}`,
      onKeyDown: (event) => this.press(event, index), onPointerMove: (event) => this.moveTo(this.indexAt(event)),
      onClick: (event) => onPick?.(this.indexAt(event)), onPointerLeave: leave, onBlur: leave,
    };
    const shape = ({ values }) => (onPick ? bars(values, top, isChosen && index) : line(values, top));
    return h("div", { class: "plot" },
      h("div", { class: "values", "aria-hidden": true }, [top, top / 2, 0].map((one) => h("span", null, format(one)))),
      h("div", { class: "canvas", ...slider }, h("svg", { ...STRETCHED, "aria-hidden": true },
        h("path", { class: "grid", d: [0, SIZE / 2, SIZE].map((y) => `M0 ${y}H${SIZE}`).join("") }),
        series.map((one, at) => h("g", { class: `series-${at}` }, shape(one))),
        isChosen && !onPick && h("path", { class: "cursor", d: `M${x} 0V${SIZE}` }))),
      h("div", { class: "times", "aria-hidden": true }, timeLabels(times)));
  }

  table() {
    const { title, times, series, format } = this.props;
    const row = (time, at) => h("tr", { key: time }, h("td", null, dateTime(time)),
      series.map(({ values }) => h("td", { class: "number" }, figure(format(values[at])))));
    return h("div", { class: "scroll", tabindex: 0, role: "group", "aria-label": title }, h("table", null,
      h("thead", null, h("tr", null, h("th", null, "Time"),
        series.map(({ name }) => h("th", { class: "number" }, name)))),
      h("tbody", null, times.map(row).reverse())));
  }

  render({ title, times, series, format, onPick, summary }, { time, asTable }) {
    const chosen = time === null ? -1 : Math.max(times.findLastIndex((one) => one <= time), 0);
    // The newest sample may not have arrived from every broker yet. An older one is not the present.
    const newest = series[0].values.findLastIndex(isKnown);
    const index = chosen >= 0 ? chosen : newest >= Math.max(times.length - 3, 0) ? newest : times.length - 1;
    const reading = ({ name, values, now }, at) => h("span", { class: `reading series-${at}` },
      h("strong", null, figure(chosen < 0 && now ? now : format(values[index]))), " ", name);
    const toggle = { class: "plain", "aria-pressed": asTable, "aria-label": `Table of ${title}` };
    return h("section", { class: onPick ? "card chart bars" : "card chart" },
      h("div", { class: "chart-head" }, h("h2", null, title),
        button("Table", () => this.setState({ asTable: !asTable }), toggle)),
      h("p", { class: "legend" }, chosen < 0 && summary ? summary : series.map(reading),
        chosen >= 0 && h("span", { class: "when" }, dateTime(times[chosen]))),
      asTable ? this.table() : this.plot(index, chosen >= 0));
  }
}
