// Small parts that all pages use. Preact sets children as text, so names from users never become markup.

import { h } from "../vendor/preact.mjs";
import { address, changed, linkTo, parameters } from "./address.js";
import { UNKNOWN, capitalized, isKnown } from "./format.js";

export const quiet = (...content) => h("span", { class: "quiet" }, ...content);
export const mono = (text) => h("span", { class: "mono" }, text);
export const link = (section, name, query) => h("a", { href: linkTo(section, name, query) }, name);
/** Greys out a formatted value that is unknown. */
export const figure = (text) => (text === UNKNOWN ? quiet(text) : text);
export const joined = (parts, separator = ", ") => parts.flatMap((part, at) => (at > 0 ? [separator, part] : [part]));

/** Shows a sentence of the broker, with the parts between backticks as code. */
export const sentence = (text) => text.split("`").map((part, at) => (at % 2 === 1 ? h("code", null, part) : part));

const TONES = {
  good: ["healthy", "stable", "active", "done", "following", "promoted"],
  warn: [
    "degraded", "under-replicated", "slow", "draining", "leaving", "preparingrebalance", "completingrebalance",
    "notready", "behind",
  ],
  bad: ["unavailable", "unwritable", "unreachable", "lost", "dead", "stopped", "failed", "differs"],
  info: ["moving", "joining", "running", "ongoing", "assigning", "reconciling", "copying", "promoting"],
};
export const toneOf = (state) => Object.keys(TONES).find((tone) => TONES[tone].includes(state.toLowerCase())) ?? "";

/** Shows the state of a topic, group, broker or operation, as a word with a coloured dot. */
export function badge(state) {
  const words = (state ?? UNKNOWN).replace(/(?<=[a-z])(?=[A-Z])/g, " ").toLowerCase();
  return h("span", { class: `badge ${toneOf(state ?? "")}` }, words);
}

export const tag = (text, tone = "") => h("span", { class: `tag ${tone}` }, text);

export const button = (text, onClick, attributes) => h("button", { type: "button", onClick, ...attributes }, text);
export const primary = (text, onClick) => button(text, onClick, { class: "primary" });
/** A button in a row. `subject` completes its name for screen readers. */
export const rowAction = (text, subject, onClick) =>
  button(text, onClick, { class: "plain", "aria-label": `${text} ${subject}` });

export const Empty = ({ children }) => h("p", { class: "empty" }, children);
export const Note = ({ tone = "warn", children }) => h("p", { class: `note ${tone}` }, children);

function absence({ broker, reason }) {
  const needsName = isKnown(broker) && !reason.includes(`broker ${broker}`);
  return ` ${capitalized(needsName ? `broker ${broker}: ${reason}` : reason)}.`;
}

/** Names the brokers that an answer lacks. */
export const missingNote = (missing) =>
  missing?.length > 0 && h(Note, null, "This is incomplete.", missing.map(absence));

/** Shows an entry of the store: its error, a placeholder, or the result of the function `children` for its data. */
export function Loaded({ from: { data, error }, children }) {
  const prefix = error?.status === 403 ? "Not allowed: " : data === undefined ? "" : "This is out of date: ";
  return [
    error && h(Note, { tone: data === undefined ? "bad" : "warn" }, capitalized(prefix + error.message)),
    data === undefined ? !error && h("p", { class: "empty loading", "aria-busy": true }, "Loading") : children(data),
  ];
}

/** The head of a page: title, a line of facts, and the actions as children. */
export function Head({ title, parent, state, facts, children }) {
  return h("div", { class: "head" },
    h("div", null,
      h("div", { class: "title" },
        parent && h("a", { class: "parent", href: `#/${parent.toLowerCase()}` }, parent),
        h("h1", null, title),
        state),
      facts && h("p", { class: "quiet" }, facts)),
    h("div", { class: "actions" }, children));
}

export function Card({ title, tools, children }) {
  const bar = h("div", { class: "bar" }, title && h("h2", null, title), tools);
  return h("section", { class: "card" }, (title || tools) && bar, children);
}

/** Shows key figures. Each item is [label, value]. */
export const Figures = ({ items }) => h("dl", { class: "figures" },
  items.map(([label, value]) => h("div", null, h("dt", null, label), h("dd", null, figure(value)))));

/** Shows the tabs of a page, and the current one. `tabs` maps titles to functions that draw; false omits a tab. */
export function Tabs({ tabs }) {
  const titles = Object.keys(tabs).filter((title) => tabs[title]);
  const current = titles.find((title) => title.toLowerCase() === parameters().tab) ?? titles[0];
  const tab = (title) => h("a", {
    href: `#/${address().path}?tab=${title.toLowerCase()}`,
    "aria-current": title === current ? "page" : undefined,
  }, title);
  return [
    h("nav", { class: "tabs", "aria-label": "Parts of this page" }, titles.map(tab)),
    h("div", { class: "stack", key: current }, tabs[current]?.()),
  ];
}

/** Links that set one parameter of the address. `options` maps its values to their titles. */
export const Choice = ({ label, name, options, current }) =>
  h("div", { class: "choice", role: "group", "aria-label": label }, Object.entries(options).map(([value, title]) =>
    h("a", { href: changed({ [name]: value }), "aria-current": value === current ? "true" : undefined }, title)));

/** A bar that is filled to `share`, from 0 to 1. */
export function Meter({ share, label, tone = "", role = "meter" }) {
  const percent = Math.round(100 * Math.min(Math.max(share, 0), 1));
  const values = { role, "aria-label": label, "aria-valuenow": percent, "aria-valuemin": 0, "aria-valuemax": 100 };
  return h("span", { class: `meter ${tone}`, ...values }, h("span", { style: { width: `${percent}%` } }));
}

/** Hands text or bytes to the browser as a file. */
export function download(name, content) {
  const href = URL.createObjectURL(new Blob([content], { type: "application/octet-stream" }));
  Object.assign(document.createElement("a"), { href, download: name }).click();
  URL.revokeObjectURL(href);
}
