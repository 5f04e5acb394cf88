// The jobs of a share group, on the page of that group.

import { h } from "../vendor/preact.mjs";
import { ask, at } from "../shared/api.js";
import { confirmChange, openForm } from "../shared/dialog.js";
import { count, plural } from "../shared/format.js";
import { Card, Figures, Loaded, Note, button, figure, link, quiet } from "../shared/parts.js";
import { read } from "../shared/store.js";

/** Repeats the request until no letter of the first answer is left. */
async function redrive(id, discard) {
  let [step, lost] = [{ ends: null }, 0];
  const fail = (error) => {
    if (lost > 0) error.message += ` Earlier steps have skipped ${plural(lost, "job")} whose records are gone.`;
    throw error;
  };
  do {
    step = await ask(at`queues/${id}/redrive`, { method: "POST", body: { ends: step.ends, discard } }).catch(fail);
    lost += step.lost;
  } while (step.remaining > 0);
  if (lost > 0) throw new Error(`${plural(lost, "job")} could not be sent: their records are gone. The others were.`);
}

function actions({ id, dead }) {
  const jobs = plural(dead, "dead job");
  const text = "They are appended to their topics again, where other groups read them too.";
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

export function Jobs({ id, mayRedrive }) {
  const entry = read(at`queues/${id}`);
  return h(Card, { title: "Jobs", tools: mayRedrive && entry.data?.dead > 0 && actions(entry.data) },
    h(Loaded, { from: entry }, (queue) => [
      queue.problems.slice(0, 5).map((problem) => h(Note, null, problem)),
      h(Figures, {
        items: [
          ["Waiting", figure(count(queue.waiting))],
          ["Delayed", count(queue.delayed)],
          ["Running", count(queue.running)],
          ["Retrying", count(queue.retrying)],
          ["Dead", dead(queue)],
        ],
      }),
      queue.dead_letter_topic
        && h("p", { class: "empty" }, "The dead letters are in ", link("topics", queue.dead_letter_topic), "."),
    ]));
}
