// The settings of a topic or broker: changed ones first, with their values in units.

import { h } from "../vendor/preact.mjs";
import { binaryBytes, bytes, duration, millis } from "./format.js";
import { mono, quiet, rowAction, tag } from "./parts.js";
import { LocalList } from "./table.js";

const SOURCES = ["topic", "broker", "cluster", "static", "default"];
const LARGEST = "9223372036854775807";

/** Returns a time or size in the unit that people read best, or null for any other setting. */
export function inUnits(key, value) {
  const [isTime, isSize] = [/\.ms$/.test(key), /\.bytes(\.per\.second)?$/.test(key)];
  if (value === LARGEST || (value === "-1" && /(^|\.)retention\./.test(key))) return "no limit";
  if (!/^[1-9]\d*$/.test(value) || !(isTime || isSize)) return null;
  const number = Number(value);
  if (isTime) return number < 1000 ? millis(number) : duration(number / 1000);
  return (number % 1000 === 0 ? bytes(number) : binaryBytes(number)) + (key.endsWith("second") ? "/s" : "");
}

function shownValue({ key, value }) {
  if (value === null || value === "") return quiet(value === null ? "not set, or secret" : "empty");
  const units = inUnits(key, value);
  return units ? h("span", null, units, " ", h("span", { class: "mono exact" }, value)) : mono(value);
}

const source = (name) => (name === "default" ? quiet(name) : tag(name === "static" ? "start-up" : name, "info"));

/** With `onChange`, each setting that can change has a button. */
export function Settings({ configs, onChange, empty }) {
  const rows = configs.toSorted((a, b) => SOURCES.indexOf(a.source) - SOURCES.indexOf(b.source));
  const change = (config) => !config.read_only && rowAction("Change", config.key, () => onChange(config));
  const columns = [
    { title: "Setting", cell: ({ key }) => mono(key) },
    { title: "Value", cell: shownValue },
    { title: "Set by", cell: (config) => source(config.source) },
    onChange && { kind: "actions", cell: change },
  ];
  return h(LocalList, { noun: "settings", columns, rows, id: ({ key }) => key, empty });
}
