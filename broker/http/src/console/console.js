// The console's entry: chooses the page for the address, and draws it whenever data or the address changes.
// The broker serves this file at /console.js, and the folders beside it below /console/.

import { h, render } from "./console/vendor/preact.mjs";
import { address } from "./console/shared/address.js";
import { closeDialog, Dialogs } from "./console/shared/dialog.js";
import { Empty, Loaded } from "./console/shared/parts.js";
import { Shell } from "./console/shared/shell.js";
import { drawWith, isLoggedOut, read } from "./console/shared/store.js";
import { AdoptedTopic, Adoption } from "./console/pages/adoption.js";
import { Backups, Point } from "./console/pages/backups.js";
import { Broker } from "./console/pages/broker.js";
import { Brokers } from "./console/pages/brokers.js";
import { Group } from "./console/pages/group.js";
import { Groups } from "./console/pages/groups.js";
import { Queues } from "./console/pages/jobs.js";
import { Login } from "./console/pages/login.js";
import { Overview } from "./console/pages/overview.js";
import { Schemas } from "./console/pages/schemas.js";
import { Security } from "./console/pages/security.js";
import { Subject } from "./console/pages/subject.js";
import { Topic } from "./console/pages/topic.js";
import { Topics } from "./console/pages/topics.js";
import { Transactions } from "./console/pages/transactions.js";

/** The sections by the first part of the address. `needs` lists operations on the cluster, of which one suffices. */
const SECTIONS = [
  { id: "", title: "Overview", list: Overview },
  { id: "topics", title: "Topics", list: Topics, one: Topic },
  { id: "groups", title: "Groups", list: Groups, one: Group },
  { id: "queues", title: "Queues", list: Queues, one: Group },
  { id: "transactions", title: "Transactions", list: Transactions },
  { id: "schemas", title: "Schemas", list: Schemas, one: Subject },
  { id: "brokers", title: "Brokers", list: Brokers, one: Broker, needs: ["DESCRIBE"], alias: "cluster" },
  { id: "backups", title: "Backups", list: Backups, one: Point, needs: ["DESCRIBE"] },
  { id: "adoption", title: "Adoption", list: Adoption, one: AdoptedTopic, needs: ["DESCRIBE"] },
  { id: "security", title: "Security", list: Security, needs: ["DESCRIBE", "DESCRIBE_CONFIGS"] },
];

const Missing = () => [h("h1", null, "No such page"), h(Empty, null, h("a", { href: "#/" }, "Back to the overview"))];

function Console() {
  if (isLoggedOut()) return h(Login);
  const { section: id, name, path } = address();
  const section = SECTIONS.find((one) => one.id === id || one.alias === id);
  const page = (name === null ? section?.list : section?.one) ?? Missing;
  document.title = `${name ?? section?.title ?? "No such page"} · Millrace`;
  const session = read("session");
  if (!session.data) return h("main", { class: "alone" }, h(Loaded, { from: session }));
  return [h(Shell, { sections: SECTIONS, section }, h(page, { key: path, name })), h(Dialogs)];
}

const draw = drawWith(() => render(h(Console), document.getElementById("console")));

let shownPath = address().path;
addEventListener("hashchange", () => {
  const isNewPage = address().path !== shownPath;
  shownPath = address().path;
  if (isNewPage) closeDialog();
  draw();
  if (!isNewPage) return;
  document.querySelector("main")?.focus({ preventScroll: true });
  scrollTo(0, 0);
});
draw();
