// Shows JSON indented. The tokens are copied as text, since a JavaScript number would round a long id.

import { h } from "../vendor/preact.mjs";

const TOKEN = /"[^"\\]*(?:\\.[^"\\]*)*"|\{\s*\}|\[\s*\]|[{}[\],:]|[^\s{}[\],:"]+/g;
/** Without this bound, the indentation of deeply nested text would grow with the square of its length. */
const DEPTH_MAX = 32;
/** Longer text gets no colours, which take an element for each token. */
const COLOURED_MAX = 30_000;

function isJson(text) {
  try {
    JSON.parse(text);
    return true;
  } catch {
    return false;
  }
}

/** Returns JSON with one member on each line. Other text is returned unchanged. */
export function indented(text) {
  if (!isJson(text)) return text;
  let depth = 0;
  const newLine = (step) => `\n${"  ".repeat(Math.min(depth += step, DEPTH_MAX))}`;
  return text.match(TOKEN).map((token) => {
    if (token === "{" || token === "[") return token + newLine(1);
    if (token === "}" || token === "]") return newLine(-1) + token;
    return token === "," ? token + newLine(0) : token === ":" ? ": " : token;
  }).join("");
}

/** Returns the content of a `pre` element for a text that may be JSON. */
export function coloured(text) {
  const shown = indented(text);
  if (shown.length > COLOURED_MAX || !isJson(text)) return shown;
  const parts = shown.split(/("[^"\\]*(?:\\.[^"\\]*)*"|[\w.+-]+)/);
  const kind = (part, at) => (!part.startsWith('"') ? "literal" : parts[at + 1].startsWith(":") ? "name" : "string");
  return parts.map((part, at) => (at % 2 === 0 ? part : h("span", { class: `json-${kind(part, at)}` }, part)));
}
