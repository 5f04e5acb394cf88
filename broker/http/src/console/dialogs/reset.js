// The dialog that resets a group's offsets. It shows old and new offsets first, and commits exactly those.

import { Component, h } from "../vendor/preact.mjs";
import { ask, at } from "../shared/api.js";
import { Form, field } from "../shared/dialog.js";
import { capitalized, count, isKnown, withZone } from "../shared/format.js";
import { Empty, Note, quiet } from "../shared/parts.js";
import { Table } from "../shared/table.js";

/** The preview waits for a pause in the typing. */
const TYPING_MS = 250;

/** No topic has this name, since it has a space. */
const ALL_TOPICS = "all topics";

const TARGETS = {
  earliest: "Earliest: read everything again", latest: "Latest: skip all unread records",
  time: "Time", offset: "Offset", shift: "Shift by a number of records",
};
/** The patterns keep the broker from taking one kind of target for another. */
const VALUES = {
  time: { pattern: /\D.*\D|[:a-z]/i, placeholder: "-2h, 14:30 or 2026-01-31 14:30" },
  offset: { pattern: /^\d+$/, placeholder: "1000" },
  shift: { pattern: /^[+-]?\d+$/, placeholder: "-100 or +100" },
};

/** Returns the target as the broker takes it, or null while it is incomplete. */
function targetOf({ kind, [kind]: typed = "" }) {
  const text = typed.trim();
  if (!VALUES[kind]) return kind;
  if (!VALUES[kind].pattern.test(text)) return null;
  return kind === "shift" ? text.replace(/^(?=\d)/, "+") : withZone(text);
}

/** Keeps the offsets of the partitions whose numbers were typed, or all if none was. */
function only(plan, typed = "") {
  const numbers = typed.split(/[\s,;]+/).filter(Boolean).map(Number);
  return { ...plan, offsets: plan.offsets.filter((one) => numbers.length === 0 || numbers.includes(one.partition)) };
}

const hasCommit = ({ old }) => isKnown(old) && old >= 0;

function change(row) {
  const step = row.offset - row.old;
  if (!hasCommit(row)) return "";
  return step === 0 ? quiet("none") : `${count(Math.abs(step))} ${step < 0 ? "back" : "skipped"}`;
}

const COLUMNS = [
  { title: "Partition", cell: ({ topic, partition }) => `${topic}-${partition}` },
  { title: "Old offset", kind: "number", cell: (row) => (hasCommit(row) ? count(row.old) : quiet("none")) },
  { title: "New offset", kind: "number", cell: ({ offset }) => count(offset) },
  { title: "Change", kind: "number", cell: change },
];

export class Reset extends Component {
  state = { plan: null, problem: null, isAsking: true };

  componentDidMount() {
    this.preview({ kind: "earliest", topic: ALL_TOPICS }, 0);
  }

  componentWillUnmount() {
    clearTimeout(this.timer);
  }

  patch(body) {
    return ask(at`groups/${this.props.id}/offsets`, { method: "PATCH", body });
  }

  preview(values, delay) {
    const to = targetOf(values);
    const body = { to, topics: values.topic === ALL_TOPICS ? undefined : [values.topic], dry_run: true };
    this.asked = body;
    clearTimeout(this.timer);
    this.setState({ plan: null, problem: null, isAsking: to !== null });
    if (to === null) return;
    this.timer = setTimeout(async () => {
      const outcome = await this.patch(body)
        .then((plan) => ({ plan: only(plan, values.partitions) }), (error) => ({ problem: error.message }));
      if (this.asked === body) this.setState({ ...outcome, isAsking: false });
    }, delay);
  }

  outcome() {
    const { plan, problem, isAsking } = this.state;
    if (problem) return h(Note, { tone: "bad" }, capitalized(problem));
    if (!plan) return h(Empty, null, isAsking ? "Loading" : "The preview appears when the target is complete.");
    const id = ({ topic, partition }) => `${topic}-${partition}`;
    return [
      plan.blocked_by && h(Note, null, `This is only a preview. ${capitalized(plan.blocked_by)}`),
      h(Table, { columns: COLUMNS, rows: plan.offsets, id, empty: "The group has no offsets to reset." }),
    ];
  }

  render({ id, topics }, { plan, isAsking }) {
    const fields = ({ kind }) => [
      h("div", { class: "fields" },
        field("kind", "Move to", { options: TARGETS }),
        VALUES[kind] && field(kind, TARGETS[kind], { placeholder: VALUES[kind].placeholder }),
        field("topic", "Topic", { options: [ALL_TOPICS, ...topics] }),
        field("partitions", "Partitions", { placeholder: "all, or 0, 3" })),
      h("div", { class: "preview", tabindex: 0, role: "group", "aria-label": "Preview", "aria-busy": isAsking },
        this.outcome()),
    ];
    const submit = () =>
      this.patch({ offsets: plan.offsets.map(({ topic, partition, offset }) => ({ topic, partition, offset })) });
    return h(Form, {
      title: `Reset the offsets of ${id}`, fields, wide: true, action: "Commit these offsets", danger: true, submit,
      disabled: !plan?.offsets.length || Boolean(plan.blocked_by),
      onChange: (values) => this.preview(values, TYPING_MS),
    });
  }
}
