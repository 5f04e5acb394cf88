// The dialogs of adoption: link, promote, recopy, verify, return and end.

import { h } from "../vendor/preact.mjs";
import { ask } from "../shared/api.js";
import { field, openForm } from "../shared/dialog.js";
import { bytes, capitalized, count, isKnown, plural } from "../shared/format.js";
import { quiet, sentence } from "../shared/parts.js";
import { isLoggedOut } from "../shared/store.js";

/** The most lines of a list. */
const LINES = 100;

const post = (route, body) => ask(`adoption/${route}`, { method: "POST", body });
const words = (text) => text.split(/[\s,]+/).filter(Boolean);

/** A list that folds. `total` counts also the lines that the broker has left off. */
export function lines(title, texts, { open, total = texts.length } = {}) {
  const shown = texts.slice(0, LINES);
  return total > 0 && h("details", { class: "explanation", open, key: title },
    h("summary", null, h("strong", null, title), quiet(count(total))),
    h("ul", null, shown.map((text) => h("li", null, sentence(text))),
      total > shown.length && h("li", null, quiet(`and ${count(total - shown.length)} more`))));
}

export const offsets = ({ topic, partition, from, to }) =>
  `${topic}-${partition}: ${to - from === 1 ? `offset ${from}` : `offsets ${from} to ${to - 1}`}`;

export function setting({ key, value, reason, topics, topic_count: total }) {
  const names = [...topics, ...(total > topics.length ? [`${count(total - topics.length)} more`] : [])];
  return `\`${key}=${value}\`${total > 0 ? ` of ${names.join(", ")}` : ""}: ${reason}`;
}

/** The conditions of the readiness check that do not hold. Refusals of a job stand among its errors. */
const conditions = (unmet, effects, title) =>
  lines(title, unmet.filter(({ effect }) => effects.includes(effect)).map(({ message }) => message), { open: true });
export const passedOver = (unmet) =>
  [conditions(unmet, ["waived"], "Waived"), conditions(unmet, ["noted"], "Take note")];

const waiveField = () => field("waive", "Waived conditions", { placeholder: "none", hint: "A refusal names them." });

/** Opens a further step in the place of the open dialog. */
const next = (properties) => isLoggedOut() || openForm({ key: properties.title, wide: true, ...properties });

function showPlan(body, plan) {
  const size = (one) => (isKnown(one.bytes) ? `, ${bytes(one.bytes)}` : "");
  const parts = [plural(plan.groups, "group"), plural(plan.acls, "ACL"), plural(plan.quotas, "quota")];
  next({
    title: `Follow cluster ${plan.cluster_id}?`,
    text: `${plural(plan.topics.length, "topic")}${size(plan)}, ${parts.join(", ")}. Nothing has changed yet.`,
    fields: () => h("div", null,
      lines("Obstacles", plan.obstacles.map(capitalized), { open: true }),
      lines("Missing permissions", plan.missing_permissions, { open: true }),
      lines("Warnings", plan.warnings, { open: true }),
      conditions(plan.unmet, ["stops", "delays"], "These would stop a promotion now"),
      passedOver(plan.unmet),
      lines("Topics left out", plan.excluded),
      lines("Not mirrored, since the name exists here", plan.existing, { open: true }),
      lines("Users to create here", plan.missing_users, { open: true }),
      lines("Topics", plan.topics.map((one) => `${one.name}: ${plural(one.partitions, "partition")}${size(one)}`)),
      lines("Settings left out", plan.left_out.map(setting)),
      lines("Never carried", plan.not_carried)),
    action: "Start", disabled: plan.obstacles.length > 0, submit: () => ask("adoption", { method: "PUT", body }),
  });
}

export const linkSource = (link) => openForm({
  title: link ? "Change the link" : "Adopt a cluster",
  fields: () => [
    field("addresses", "Addresses of the source", {
      required: true, value: link?.addresses.join(", "), placeholder: "kafka:9092",
      hint: "For TLS or a login, put the file `adopt.properties` into each broker's data directory.",
    }),
    field("pattern", "Topics", { value: link?.pattern, placeholder: "all", hint: "A regular expression." }),
    field("exclude", "Except", { value: link?.exclude, placeholder: "only a vendor's own topics" }),
  ],
  action: "Show the plan",
  submit: async ({ addresses, pattern, exclude }) => {
    const body = { addresses: words(addresses), pattern: pattern.trim() || ".*", exclude: exclude.trim() };
    showPlan(body, await post("plan", body));
  },
});

const topicsField = (value, placeholder, hint) => field("topics", "Topics", { value, placeholder, hint });
const chosen = ({ topics, waive }) =>
  ({ ...(words(topics).length > 0 ? { topics: words(topics) } : { all: true }), waive: words(waive) });

function showCuts({ partitions, unmet }) {
  const lost = partitions.filter(({ cut, source_end: end }) => end > cut);
  const name = ({ topic, partition }) => `${topic}-${partition}`;
  const cut = (one) => `${name(one)}: ${one.cut}; the source's last known end is ${one.source_end ?? "unknown"}`;
  const aborted = partitions.flatMap((one) =>
    one.aborted.map((open) => `${name(one)}: producer ${open.producer_id}, from offset ${open.first_offset}`));
  next({
    title: `Promoted ${plural(partitions.length, "partition")}`, text: "Point the clients to this cluster.",
    fields: () => h("div", null,
      lines("Not copied", lost.map((one) => offsets({ ...one, from: one.cut, to: one.source_end })), { open: true }),
      lines("Aborted transactions", aborted, { open: true }),
      passedOver(unmet),
      lines("Cuts", partitions.map(cut))),
  });
}

const WAYS = {
  check: "Check that nothing is missing",
  fence: "Deny writes at the source, then check",
  accept_loss: "Skip the check, and accept a loss",
};

export const promote = (name) => openForm({
  title: "Promote mirrors?",
  text: "They stop copying for good, and take writes. Stop their clients at the source first. A check takes 15 s.",
  fields: () => [
    topicsField(name, "all mirrors", "Promote together the topics that one transaction writes."),
    field("way", "Method", { options: WAYS }),
    waiveField(),
  ],
  action: "Promote", danger: true, wide: true,
  submit: async ({ way, ...rest }) => {
    const body = { ...chosen(rest), fence: way === "fence", accept_loss: way === "accept_loss" };
    showCuts(await post("promote", body));
  },
});

export const recopy = (topic) => openForm({
  title: `Copy ${topic} anew`, text: "First, both sides are compared. That changes nothing.", action: "Compare",
  submit: async () => {
    const { dropped } = await post("recopy", { topic });
    next({
      title: `Delete ${topic} here, and copy it anew?`,
      text: dropped.length === 0 && "No records were found that only this cluster has.",
      fields: () => lines("Records that are lost", dropped.map(offsets), { open: true }),
      action: "Delete and copy", danger: true, submit: () => post("recopy", { topic, confirm: true }),
    });
  },
});

export const verify = () => openForm({
  title: "Verify the copy?", text: "A broker reads all records on both sides, and compares them.",
  fields: () => [topicsField("", "all adopted topics"), waiveField()],
  action: "Verify", submit: (form) => post("verify", chosen(form)),
});

export const giveBack = (name) => openForm({
  title: "Return topics to the source?",
  text: "The source gets the records since the promotion, and the offsets of groups. Stop their clients here first.",
  fields: () => [topicsField(name, "all promoted topics"), waiveField()],
  action: "Return", danger: true, submit: (form) => post("return", chosen(form)),
});

export const endLink = (mirrors) => openForm({
  title: "End the link?", text: "Nothing more is copied, and writes at the source are no longer noticed.",
  fields: () => [
    mirrors > 0 && field("keep", `Keep ${plural(mirrors, "mirror")}, read-only`, { type: "checkbox" }),
    waiveField(),
  ],
  action: "End it", danger: true,
  submit: async ({ keep, waive }) => {
    const query = new URLSearchParams({ keep_mirrors: Boolean(keep), report: true, waive: words(waive).join(",") });
    const { unmet } = await ask(`adoption?${query}`, { method: "DELETE" });
    if (unmet.length > 0) next({ title: "The link has ended", fields: () => h("div", null, passedOver(unmet)) });
  },
});
