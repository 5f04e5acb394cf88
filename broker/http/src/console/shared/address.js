// The address holds the view, as #/SECTION/NAME?PARAMETERS, so that a link shares it.

import { at, withQuery } from "./api.js";
import { draw } from "./store.js";

function decode(text) {
  try {
    return decodeURIComponent(text);
  } catch {
    return text;
  }
}

/** Returns the parts of the current address. `name` is null on the page of a list. */
export function address() {
  const [, path, query] = location.hash.match(/^#?\/?([^?]*)\??(.*)$/);
  const [section, ...rest] = path.split("/");
  const name = decode(rest.join("/")) || null;
  return { path, section, name, parameters: Object.fromEntries(new URLSearchParams(query)) };
}

export const parameters = () => address().parameters;

/** Returns the address of a topic, group, broker or subject. */
export const linkTo = (section, name, query = {}) => withQuery(at`#/${section}/${name}`, query);

/** Returns the current address with some parameters changed. An empty value removes one. */
export const changed = (changes) => withQuery(`#/${address().path}`, { ...parameters(), ...changes });

/** Changes parameters without a new entry in the browser's history. */
export function setParameters(changes) {
  history.replaceState(null, "", changed(changes));
  draw();
}

export function go(hash) {
  location.hash = hash;
}
