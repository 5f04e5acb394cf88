// Brings a topic, or the offsets of a group, back from a restore point.

import { Component, h } from "../vendor/preact.mjs";
import { go, linkTo, setParameters } from "../shared/address.js";
import { ask, at } from "../shared/api.js";
import { field, openForm } from "../shared/dialog.js";
import { capitalized, dateTime, plural, sum } from "../shared/format.js";
import { Note, sentence } from "../shared/parts.js";

export const offsetsIn = (partitions) => sum(partitions.map(({ start, end }) => end - start));

/** Says whether the deletion of the topic `name` can be undone, or with `tieringOff` that of its remote records. */
export class Outlook extends Component {
  state = { message: "Looking for a restore point." };

  async componentDidMount() {
    const unknown = { message: "It is unknown whether the deletion can be undone." };
    const { name, tieringOff = false } = this.props;
    const outlook = await ask(at`topics/${name}/undo?tiering_off=${tieringOff}`).catch(() => unknown);
    this.setState(outlook ?? { message: null });
  }

  render({ tieringOff }, { possible, point, message }) {
    return message && h(Note, { tone: possible && !tieringOff ? "good" : "warn" }, sentence(message),
      point && `\nUnder Backups, this is the point of ${dateTime(point.taken_at)}.`);
  }
}

const FIELDS = {
  " with `new_name`": "",
  " with `point`": "",
  "let `replace` delete it": 'select "Delete the topic"',
  "add `accept_loss`": 'select "Accept partitions"',
  "Add `configs` retention.ms=-1": 'Select "Keep records of any age"',
};

/** The broker's refusals name the fields of the request, which have labels here. */
function withLabels({ message }) {
  throw new Error(Object.entries(FIELDS).reduce((text, [field, words]) => text.replace(field, words), message));
}

export function restoreTopic(point, { name, deleted }) {
  const order = ({ target, replace, loss, keep }, isDry) => ask(at`topics/${name}/restore`, {
    method: "POST",
    body: {
      point: point.path, new_name: target.trim(), replace: Boolean(replace), accept_loss: Boolean(loss),
      configs: keep ? { "retention.ms": "-1" } : {}, dry_run: isDry,
    },
  }).catch(withLabels);
  const check = async (values) => {
    const { partitions, groups, changelogs, expired } = await order(values, true);
    return `This restores ${plural(offsetsIn(partitions), "offset")}, and moves ${plural(groups.length, "group")}.` +
      (expired ? ` Retention deletes ${plural(expired, "offset")} at once.` : "") +
      (changelogs?.length ? ` ${notRewound(changelogs)}` : "");
  };
  openForm({
    title: `Restore ${name}`,
    text: `It returns as of ${dateTime(point.taken_at)}. Under its own name, its groups get their offsets back. ` +
      "It lacks the transactions that ended later, even if other topics have their records.",
    fields: ({ target, replace }) => [
      field("target", "Name", { value: deleted ? name : `${name}-restored`, required: true }),
      field("replace", "Delete the topic that has this name now", { type: "checkbox" }),
      replace && h(Note, { tone: "bad" }, `This deletes any present topic ${target}. Its records are lost, unless a `,
        "restore point has them. Stop consumers without a group first."),
      field("keep", "Keep records of any age (retention.ms=-1)", { type: "checkbox" }),
      point.left_out.length > 0 && field("loss", "Accept partitions that lack records", { type: "checkbox" }),
    ],
    other: ["Check", check], action: "Restore",
    submit: async (values) => {
      const { name: restoring, epoch } = await order(values, false);
      setParameters({ restoring, epoch });
    },
  });
}

/** Names the topics in which the broker cannot check that the point's offsets still mean the same records. */
class Unchecked extends Component {
  async componentDidMount() {
    // The dialog's buttons show a refusal.
    const { unchecked } = await this.props.dryRun().catch(() => ({}));
    this.setState({ unchecked });
  }

  render(_, { unchecked = [] }) {
    return unchecked.length > 0 && h(Note, { tone: "warn" }, `Not checked: ${unchecked.join(", ")}. `,
      "If such a topic has lost records since the point, these offsets may skip newer ones.");
  }
}

function notRewound(changelogs) {
  return `Kafka Streams keeps its later state in ${changelogs.join(", ")}.`;
}

export function restoreGroup(point, { id, topics }) {
  const order = ({ topic }, isDry) => ask(at`groups/${id}/restore`,
    { method: "POST", body: { point: point.path, topic: topic || null, dry_run: isDry } });
  const preview = async (values) => {
    const { offsets, changelogs, blocked_by: obstacle } = await order(values, true);
    const moves = offsets.map((one) => `${one.topic}-${one.partition}: ${one.old ?? "none"} → ${one.offset}`);
    if (changelogs?.length) moves.push(notRewound(changelogs));
    return [...moves, ...(obstacle ? [capitalized(obstacle)] : [])].map((line) => [line, h("br")]);
  };
  const skipped = point.topics.filter(({ name, deleted }) => deleted && topics.includes(name)).map(({ name }) => name);
  const options = Object.fromEntries([["", "All topics"], ...topics.map((name) => [name, name])]);
  openForm({
    title: `Restore the offsets of ${id}?`,
    text: `The group moves to its offsets of ${dateTime(point.taken_at)}. It must have no members.`,
    fields: ({ topic = "" }) => [
      field("topic", "Topic", { options, value: "" }),
      skipped.length > 0 && h(Note, null, `Deleted since, and so skipped: ${skipped.join(", ")}`),
      h(Unchecked, { key: `unchecked ${topic}`, dryRun: () => order({ topic }, true) }),
    ],
    other: ["Preview", preview], action: "Restore", danger: true,
    submit: async (values) => {
      await order(values, false);
      go(linkTo("groups", id));
    },
  });
}
