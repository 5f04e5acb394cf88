// Dialogs. Each requests a change, and shows the broker's error if the change fails.

import { Component, h } from "../vendor/preact.mjs";
import { capitalized } from "./format.js";
import { button, sentence } from "./parts.js";
import { draw, refresh } from "./store.js";

let current = null;

/** Opens a dialog: a `Form`, or a component that draws one. */
export function openDialog(component, properties) {
  current = h(component, properties);
  draw();
}

export function closeDialog() {
  // Closing the element returns the focus to the button that opened it.
  document.querySelector("dialog")?.close();
  current = null;
  draw();
}

/** The place of the open dialog. It goes with the login, so that the next user does not see it. */
export class Dialogs extends Component {
  componentWillUnmount() {
    current = null;
  }

  render() {
    return current;
  }
}

/** An input with its label. With `options` (a list, or titles by value) it is a menu, and with `rows` a text area. */
export function field(name, label, { options, hint, value, ...attributes } = {}) {
  const common = { name, autocomplete: "off", spellcheck: false, ...attributes };
  if (attributes.type === "checkbox") return h("label", { class: "check", key: name }, h("input", common), label);
  const pairs = Array.isArray(options) ? options.map((one) => [one, one]) : Object.entries(options ?? {});
  const option = ([key, title]) => h("option", { value: key, defaultSelected: key === value }, title);
  const input = options
    ? h("select", common, pairs.map(option))
    : h(attributes.rows ? "textarea" : "input", { ...common, defaultValue: value ?? "" });
  return h("div", { class: "field", key: name },
    h("label", null, h("span", null, label), input), hint && h("small", null, sentence(hint)));
}

export const valuesOf = (form) => Object.fromEntries(new FormData(form));

/**
 * A modal form. `fields` receives the current values and returns the content. `submit` receives them and throws an
 * error to show. `other` is a second action as [title, function], whose result is shown while the form stays open.
 * Without `submit`, it only shows its content.
 */
export class Form extends Component {
  state = { values: {}, busy: false, outcome: null };

  componentDidMount() {
    this.dialog.showModal();
  }

  async run(action, closes) {
    this.setState({ busy: true, outcome: null });
    try {
      const text = await action(valuesOf(this.form));
      if (!closes) this.setState({ outcome: { tone: "good", text } });
      else if (this.dialog?.open) closeDialog();
    } catch (error) {
      this.setState({ outcome: { tone: "bad", text: capitalized(error.message) } });
    }
    this.setState({ busy: false });
    refresh();
  }

  render({ title, text, fields, action, submit, other, danger, wide, disabled, onChange }, { values, busy, outcome }) {
    const onSubmit = (event) => {
      event.preventDefault();
      if (!busy && !disabled) this.run(submit, true);
    };
    const onInput = () => {
      this.setState({ values: valuesOf(this.form), outcome: null });
      onChange?.(valuesOf(this.form));
    };
    const dialog = { class: wide ? "wide" : "", "aria-labelledby": "dialog-title", onCancel: closeDialog };
    return h("dialog", { ...dialog, ref: (element) => { this.dialog = element; } },
      h("form", { onSubmit, onInput, ref: (element) => { this.form = element; } },
        h("h2", { id: "dialog-title" }, title),
        text && h("p", { class: "quiet" }, text),
        fields?.(values),
        h("div", { role: "alert" }, outcome && h("p", { class: `note ${outcome.tone}` }, outcome.text)),
        h("div", { class: "actions" },
          button(submit ? "Cancel" : "Close", closeDialog),
          other && button(other[0], () => !busy && this.form.reportValidity() && this.run(other[1], false)),
          submit && h("button", { class: danger ? "destroy" : "primary", disabled, "aria-busy": busy }, action))));
  }
}

export const openForm = (properties) => openDialog(Form, properties);

/** Asks before a change that cannot be undone. */
export const confirmChange = (title, text, action, submit) => openForm({ title, text, action, submit, danger: true });
