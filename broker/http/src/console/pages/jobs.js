// The list of queues, and the jobs of a share group on the page of that group.

import { h } from "../vendor/preact.mjs";
import { ask, at } from "../shared/api.js";
import { confirmChange, openForm } from "../shared/dialog.js";
import { count, duration, plural } from "../shared/format.js";
import { Card, Figures, Head, Loaded, Note, button, figure, link, quiet, sentence } from "../shared/parts.js";
import { read } from "../shared/store.js";
import { LocalList } from "../shared/table.js";

/** Repeats the request until no letter of the first answer is left. */
async function redrive(id, discard) {
  let [step, lost, refusal] = [{ ends: null }, 0, null];
  const fail = (error) => {
    if (lost > 0) error.message += ` Earlier steps have skipped ${plural(lost, "job")} whose records are gone.`;
    throw error;
  };
  do {
    step = await ask(at`queues/${id}/redrive`, { method: "POST", body: { ends: step.ends, discard } }).catch(fail);
    lost += step.lost;
    refusal ??= step.refusal;
  } while (step.remaining > 0);
  if (refusal) fail(new Error(`Some jobs were refused, and stay dead: ${refusal}.`));
  if (lost > 0) throw new Error(`${plural(lost, "job")} could not be sent: their records are gone. The others were.`);
}

function actions({ id, dead }) {
  const jobs = plural(dead, "dead job");
  const text = "They are appended to their topics again, where other queues skip them.";
  return [
    button("Discard dead jobs", () => confirmChange(`Discard ${jobs}?`,
      "They will not be sent again. Their letters stay in the dead-letter topic.", "Discard", () => redrive(id, true))),
    button("Send dead jobs again", () => openForm({
      title: `Send ${jobs} again?`, text, action: "Send", submit: () => redrive(id, false),
    })),
  ];
}

function dead({ dead: letters, dead_letter_topic: topic, awaiting_letter: waiting }) {
  if (!topic) return quiet("not kept");
  return [figure(count(letters)), waiting > 0 && ` and ${count(waiting)} without a letter`];
}

function tools(queue, mayRead, mayPurge) {
  const { id, waiting, delayed, running, retrying, awaiting_letter: awaiting } = queue;
  const unfinished = waiting === null ? 0 : waiting + delayed + running + retrying + awaiting;
  return h("div", { class: "actions" },
    mayPurge && unfinished > 0 && button("Purge jobs", () => confirmChange(`Purge ${plural(unfinished, "job")}?`,
      "All unfinished jobs are removed from the queue. Their records and the dead letters stay.", "Purge",
      () => ask(at`queues/${id}/purge`, { method: "POST" }))),
    mayRead && retrying > 0 && button("Retry now", () => openForm({
      title: `Retry ${plural(retrying, "failed job")} now?`, text: "Their back-off ends.", action: "Retry",
      submit: () => ask(at`queues/${id}/retry`, { method: "POST" }),
    })),
    mayRead && queue.dead > 0 && actions(queue));
}

const FIGURES = Object.entries({
  "Waiting": ({ waiting }) => count(waiting),
  "Delayed": ({ waiting, delayed }) => count(waiting === null ? delayed || null : delayed),
  "Running": ({ running }) => count(running),
  "Retrying": ({ retrying }) => count(retrying),
  "Dead": dead,
  "Oldest due job": (queue) => (queue.waiting === 0 ? quiet("none") : duration(queue.oldest_due_seconds)),
});

export function Jobs({ id, mayRead, mayPurge }) {
  const entry = read(at`queues/${id}`);
  return h(Card, { title: "Jobs", tools: entry.data && tools(entry.data, mayRead, mayPurge) },
    h(Loaded, { from: entry }, (queue) => [
      queue.problems.map((problem) => h(Note, null, sentence(problem))),
      h(Figures, { items: FIGURES.map(([label, value]) => [label, value(queue)]) }),
      queue.dead_letter_topic
        && h("p", { class: "empty" }, "The dead letters are in ", link("topics", queue.dead_letter_topic), "."),
    ]));
}

export function Queues() {
  const columns = [
    { title: "Queue", cell: ({ id }) => link("queues", id) },
    { title: "Workers", kind: "number", cell: ({ workers }) => count(workers) },
    ...FIGURES.map(([title, cell]) => ({ title, cell, kind: "number" })),
  ];
  const empty = "There is no queue to show.";
  return [
    h(Head, { title: "Queues" }),
    h(Loaded, { from: read("queues") }, (rows) =>
      h(LocalList, { noun: "queues", columns, rows, id: ({ id }) => id, empty })),
  ];
}
