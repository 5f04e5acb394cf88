// The login page.

import { Component, h } from "../vendor/preact.mjs";
import { ask } from "../shared/api.js";
import { field, valuesOf } from "../shared/dialog.js";
import { Note } from "../shared/parts.js";
import { brand } from "../shared/shell.js";
import { logIn, loginNote } from "../shared/store.js";

export class Login extends Component {
  state = { problem: loginNote(), busy: false };

  componentDidMount() {
    document.title = "Log in · Millrace";
    document.querySelector("input")?.focus();
  }

  async submit(event) {
    event.preventDefault();
    const form = event.target;
    this.setState({ problem: "", busy: true });
    try {
      await ask("session", { method: "POST", body: valuesOf(form) });
      logIn();
    } catch (error) {
      const problem = error.status === 401 ? "The user or the password is wrong." : error.message;
      this.setState({ problem, busy: false });
      form.elements.password.value = "";
      form.elements.password.focus();
    }
  }

  render(_, { problem, busy }) {
    const content = [
      field("user", "User", { required: true, autocomplete: "username", autocapitalize: "none" }),
      field("password", "Password", { type: "password", required: true, autocomplete: "current-password" }),
      h("div", { role: "alert" }, problem && h(Note, { tone: "bad" }, problem)),
      h("button", { class: "primary", disabled: busy }, "Log in"),
    ];
    const refusal = h(Note, { tone: "bad" }, "A login needs HTTPS. Open the console through the proxy that ends TLS.");
    return h("main", { class: "alone" }, brand(),
      h("form", { class: "card login", method: "post", onSubmit: (event) => this.submit(event) },
        h("h1", null, "Log in"), isSecureContext ? content : refusal));
  }
}
