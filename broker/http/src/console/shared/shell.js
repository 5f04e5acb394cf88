// The frame around every page: navigation, the user, and the verdict on the cluster's health.

import { h } from "../vendor/preact.mjs";
import { ask } from "./api.js";
import { openForm } from "./dialog.js";
import { capitalized, duration, isKnown, plural } from "./format.js";
import { Jump } from "./jump.js";
import { button, joined, link, quiet, sentence, toneOf } from "./parts.js";
import { logOut, mayOnCluster, read, session, userName } from "./store.js";

const ICONS = {
  Millrace: "M5 9q3.5-3 7 0t7 0M5 15q3.5-3 7 0t7 0",
  Overview: "M3 12h4l3-7 4 14 3-7h4",
  Topics: "M4 6h16M4 12h16M4 18h10",
  Groups: "M6 8a3 3 0 1 0 6 0 3 3 0 1 0-6 0M3 20a6 6 0 0 1 12 0M16 5a3 3 0 0 1 0 6M18 15a6 6 0 0 1 3 5",
  Queues: "M4 7v10M9 7v10M14 12h7l-3-3M21 12l-3 3",
  Transactions: "M4 8h15l-4-4M20 16H5l4 4",
  Schemas: "M9 4C5 4 9 12 4 12c5 0 1 8 5 8M15 4c4 0 0 8 5 8-5 0-1 8-5 8",
  Brokers: "M4 4h16v6H4zM4 14h16v6H4zM8 7h0M8 17h0",
  Backups: "M4 4v5h5M4.6 9A8 8 0 1 1 4 13M12 8v4l3 2",
  Adoption: "M3 12h11l-4-4M14 12l-4 4M13 4h7v16h-7",
  Security: "M12 3l7 3v6c0 4-3 7-7 9-4-2-7-5-7-9V6z",
};

const icon = (name) =>
  h("svg", { class: "icon", viewBox: "0 0 24 24", "aria-hidden": true }, h("path", { d: ICONS[name] }));
export const brand = () => h("a", { class: "brand", href: "#/" }, icon("Millrace"), "Millrace");

function cause({ status, kind, summary, advice, broker, topics }, place) {
  return h("li", { key: `${kind} ${broker} ${place}`, class: status === "healthy" ? "warn" : toneOf(status) },
    h("strong", null, sentence(summary)),
    advice && h("p", null, sentence(advice)),
    topics?.length > 0 && h("p", null, "Topics: ",
      joined(topics.map((name) => link("topics", name, { tab: "partitions" })))));
}

/** Returns the state in a word, a line about it, and the causes. Old data never counts as healthy. */
function verdict() {
  const health = mayOnCluster("DESCRIBE") ? read("cluster/health") : null;
  const error = read("session").error ?? health?.error;
  if (error) return { state: "unknown", causes: [{ status: "unavailable", summary: capitalized(error.message) }] };
  if (!health) return { line: "The cluster's health needs DESCRIBE on the cluster." };
  if (!health.data) return { line: h("span", { "aria-busy": true }, "Checking the cluster") };
  const { status, causes, restore_point_age_seconds: age } = health.data;
  const noun = status === "healthy" ? "note" : "cause";
  const line = causes.length > 0 ? plural(causes.length, noun) : "Nothing needs attention";
  return { state: status, causes, line: isKnown(age) ? `${line}. Last restore point: ${duration(age)} ago` : line };
}

/** The most causes that are shown before a click, so that they do not push the page off the screen. */
const CAUSES_SHOWN = 2;

function Causes({ causes }) {
  const rest = causes.slice(CAUSES_SHOWN);
  return h("section", { class: "causes", "aria-label": "Causes" },
    h("ul", null, causes.slice(0, CAUSES_SHOWN).map(cause)),
    rest.length > 0 && h("details", null, h("summary", null, `${rest.length} more`), h("ul", null, rest.map(cause))));
}

async function endSession() {
  await ask("session", { method: "DELETE" }).catch((error) => {
    if (error.status !== 401) throw error;
  });
  logOut("");
}

function User() {
  const { acls_enabled: hasAcls, role, csrf_token: hasCookie } = session();
  if (!hasAcls && userName() === "ANONYMOUS") return null;
  const retry = (error) =>
    openForm({ title: "Not logged out", text: error.message, action: "Retry", submit: endSession });
  return h("div", { class: "user" },
    h("p", null, h("strong", null, userName()), " ", quiet(role)),
    hasCookie && button("Log out", () => endSession().catch(retry), { class: "plain" }));
}

export function Shell({ sections, section, children }) {
  const { state, line, causes } = verdict();
  // One partition without a leader makes the state `unavailable`, while the rest of the cluster may work.
  const words = { unknown: "Health unknown", unavailable: "Outage" }[state] ?? `Cluster ${state}`;
  const pill = state && h("span", { class: `badge ${toneOf(state)}` }, words);
  const entry = (one) => (one.needs?.some(mayOnCluster) ?? true)
    && h("a", { href: `#/${one.id}`, "aria-current": one === section ? "page" : undefined },
      icon(one.title), one.title);
  return h("div", { class: "shell" },
    h("header", null, brand(), h("nav", { "aria-label": "Sections" }, sections.map(entry)), h(User)),
    h("main", { tabindex: -1 },
      h("div", { class: "top" },
        h("p", { class: "verdict", role: "status" }, pill, quiet(line)), h(Jump)),
      causes?.length > 0 && h(Causes, { causes }),
      h("div", { class: "page stack" }, children)));
}
