// The box that jumps to a topic or group by its name. The key / moves the focus there.

import { Component, h } from "../vendor/preact.mjs";
import { go, linkTo } from "./address.js";
import { ask, withQuery } from "./api.js";

const ASKED = 50;
const SHOWN = 8;

/** Returns the names that contain `q`: an equal one first, then the shortest. */
async function find(q, signal) {
  const list = (path) => ask(withQuery(path, { q, limit: ASKED }), { signal });
  const [topics, { groups }] = await Promise.all([list("topics"), list("groups")]);
  const found = [...topics.map(({ name }) => ["topic", name]), ...groups.map(({ id }) => ["group", id])];
  return found.sort(([, a], [, b]) => (b === q) - (a === q) || a.length - b.length).slice(0, SHOWN);
}

export class Jump extends Component {
  state = { found: null, chosen: 0, problem: null };

  shortcut = (event) => {
    if (event.key !== "/" || event.ctrlKey || event.metaKey) return;
    if (event.target.closest("input, textarea, select, dialog")) return;
    event.preventDefault();
    this.input.focus();
  };

  componentDidMount() {
    addEventListener("keydown", this.shortcut);
  }

  componentWillUnmount() {
    removeEventListener("keydown", this.shortcut);
    this.pending?.abort();
  }

  close() {
    this.pending?.abort();
    this.finding = null;
    this.setState({ found: null });
  }

  search() {
    const text = this.input.value.trim();
    if (!text) return this.close();
    this.pending?.abort();
    this.pending = new AbortController();
    const { signal } = this.pending;
    const show = (found, problem) => {
      if (signal.aborted) return [];
      this.setState({ found, chosen: 0, problem });
      return found;
    };
    this.finding = find(text, signal).then(show, (error) => show([], error.message));
  }

  open([kind, name]) {
    this.input.value = "";
    this.close();
    go(linkTo(`${kind}s`, name));
  }

  async press(event) {
    const { found, chosen } = this.state;
    const step = { ArrowDown: 1, ArrowUp: -1 }[event.key];
    if (step && found?.length > 0) {
      event.preventDefault();
      this.setState({ chosen: (chosen + step + found.length) % found.length });
    }
    if (event.key === "Escape") this.close();
    if (event.key !== "Enter") return;
    // Enter may come before the answer for the last letter.
    const newest = await this.finding;
    if (newest?.length > 0) this.open(newest[newest === found ? chosen : 0]);
  }

  render(_, { found, chosen, problem }) {
    const isOpen = found?.length > 0;
    const option = (one, at) => h("li", {
      id: `jump-${at}`, role: "option", "aria-selected": at === chosen,
      onMouseDown: (event) => event.preventDefault(), onClick: () => this.open(one),
    }, h("span", null, one[1]), h("small", null, one[0]));
    return h("div", { class: "jump" },
      h("input", {
        role: "combobox", placeholder: "Jump to a topic or group", "aria-label": "Jump to a topic or group",
        "aria-expanded": isOpen, "aria-controls": "jump",
        "aria-activedescendant": isOpen ? `jump-${chosen}` : undefined,
        autocomplete: "off", spellcheck: false, ref: (element) => { this.input = element; },
        onInput: () => this.search(), onFocus: () => this.search(), onBlur: () => this.close(),
        onKeyDown: (event) => this.press(event),
      }),
      h("kbd", { "aria-hidden": true }, "/"),
      h("ul", { id: "jump", class: "menu", role: "listbox", "aria-label": "Names", hidden: !isOpen },
        found?.map(option)),
      found?.length === 0 && h("p", { class: "menu quiet", role: "status" }, problem ?? "No name matches."));
  }
}
