// Every page at two widths: axe, the verdict, and optionally a screenshot.

import { join } from "node:path";
import { NARROW, WIDE } from "./visit.js";

/** Each page's name, its address, and a control to click there. */
export const PAGES = [
  ["overview", ""],
  ["topics", "topics"],
  ["records", "topics/orders"],
  ["record", "topics/orders?key=order-7"],
  ["produce", "topics/odd", "Produce"],
  ["keys", "topics/state?tab=keys"],
  ["locks", "topics/state?tab=locks"],
  ["key", "topics/state?tab=keys&prefix=service/1", "Edit service/10"],
  ["partitions", "topics/orders?tab=partitions"],
  ["topic-groups", "topics/orders?tab=groups"],
  ["topic-traffic", "topics/orders?tab=traffic"],
  ["topic-settings", "topics/orders?tab=settings"],
  ["groups", "groups"],
  ["group", "groups/shipping"],
  ["reset", "groups/billing", "Reset offsets"],
  ["queues", "queues"],
  ["transactions", "transactions"],
  ["schemas", "schemas"],
  ["subject", "schemas/payments-value"],
  ["brokers", "brokers"],
  ["broker", "brokers/2"],
  ["broker-clients", "brokers/1?tab=clients"],
  ["broker-settings", "brokers/2?tab=settings"],
  ["adoption", "adoption"],
  ["security", "security"],
];

export const BROKEN_PAGES = PAGES.filter(([name]) => ["overview", "topics", "partitions", "brokers"].includes(name));

/** Audits the page as it is: wide and light, and narrow and dark. Screenshots have all four combinations. */
export async function look(visit, name, folder) {
  const looks = [["narrow", "dark"], ...(folder ? [["narrow", "light"], ["wide", "dark"]] : []), ["wide", "light"]];
  for (const [width, colorScheme] of looks) {
    await visit.page.setViewportSize(width === "wide" ? WIDE : NARROW);
    await visit.page.emulateMedia({ colorScheme });
    // Playwright would hide the caret by an inline style, which the policy forbids.
    const path = folder && join(folder, `${name}-${width}-${colorScheme}.png`);
    if (path) await visit.page.screenshot({ path, caret: "initial", fullPage: true });
    if ((width === "wide") === (colorScheme === "light")) await visit.audit();
  }
}

/** Each page must show the text `verdict`. */
export async function lookAtPages(visit, pages, { prefix, verdict, screenshots }) {
  for (const [name, hash, control] of pages) {
    await visit.step(`axe, ${prefix} ${name}`, async () => {
      await visit.open(hash);
      await visit.see(verdict, ".verdict, .causes");
      if (control) await visit.click(control);
      await visit.settled();
      await look(visit, `${prefix}-${name}`, screenshots);
    });
  }
}
