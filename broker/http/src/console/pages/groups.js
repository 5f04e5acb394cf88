// The list of groups.

import { h } from "../vendor/preact.mjs";
import { address, go } from "../shared/address.js";
import { ask, at, withQuery } from "../shared/api.js";
import { GROUP } from "../shared/columns.js";
import { confirmChange } from "../shared/dialog.js";
import { Head, Loaded, Note, rowAction } from "../shared/parts.js";
import { mayOnCluster, read, session, userName } from "../shared/store.js";
import { PagedList, listQuery } from "../shared/table.js";

export function noGroups({ unknown }) {
  if (unknown.length > 0) return "The groups are unknown.";
  if (session().acls_enabled) return `There is no group that ${userName()} may see.`;
  return "No consumer has joined a group yet.";
}

export const unknownGroups = ({ unknown }) =>
  unknown.length > 0 && h(Note, null, `Some groups are missing: ${unknown[0].reason}`);

export function deleteGroup(id) {
  const text = "Its committed offsets will be deleted. Only a restore point can bring them back.";
  confirmChange(`Delete the group ${id}?`, text, "Delete", async () => {
    await ask(at`groups/${id}`, { method: "DELETE" });
    const { section, name } = address();
    if (name === id && ["groups", "queues"].includes(section)) go(`#/${section}`);
  });
}

/** The groups, or those that read `topic`. */
export function GroupList({ topic }) {
  const query = { ...listQuery("-lag_seconds"), topic };
  // The list has no permissions for each row. Other users find the button on the group's page, if they may.
  const cell = ({ id, state }) => state === "Empty" && rowAction("Delete", id, () => deleteGroup(id));
  const remove = mayOnCluster("ALTER") && { kind: "actions", cell };
  return h(Loaded, { from: read(withQuery("groups", query), `groups of ${topic ?? "*"}`) }, (list) => [
    unknownGroups(list),
    h(PagedList, {
      noun: "groups", columns: [...Object.values(GROUP), remove], rows: list.groups, total: list.total,
      id: ({ id }) => id, sort: query.sort,
      empty: topic && list.unknown.length === 0 ? "No group reads this topic." : noGroups(list),
    }),
  ]);
}

export const Groups = () => [h(Head, { title: "Groups" }), h(GroupList)];
