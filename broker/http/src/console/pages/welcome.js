// The Overview's card for a cluster without records: the address for clients, and a first step.

import { h } from "../vendor/preact.mjs";
import { Copy } from "../shared/copy.js";
import { Card, primary, quiet, sentence } from "../shared/parts.js";
import { read, session } from "../shared/store.js";
import { createTopic } from "./topics.js";

/** A client needs only one broker that answers. */
const ADDRESSES_MAX = 3;

export const bootstrapOf = ({ brokers }) => brokers
  .filter(({ address, reachable, role }) => address && reachable && role !== "witness")
  .slice(0, ADDRESSES_MAX).map(({ address }) => address).join(",");

const snippet = (title, noun, text) => h("div", { class: "part" },
  h("p", null, h("strong", null, title), h(Copy, { noun, text: () => text })), h("pre", null, text));

/** `topic` is the name of an empty topic, if there is one. */
export function Welcome({ status, topic }) {
  // The commands would take a name with a leading hyphen for a flag.
  const usable = topic?.startsWith("-") ? undefined : topic;
  const [bootstrap, name] = [bootstrapOf(status), usable ?? "hello"];
  // A container usually has one listener for its network and another for its host.
  const configs = read(`brokers/${status.broker_id}`).data?.configs;
  const listeners = configs?.find(({ key }) => key === "advertised.listeners")?.value?.split(",") ?? [];
  const commands = [
    `export MILLRACE_BOOTSTRAP=${bootstrap}`,
    !usable && `millrace topic create ${name}`,
    `echo 'a first record' | millrace produce ${name}`,
    `millrace consume ${name} --from-beginning`,
  ];
  return h(Card, { title: "Get started", tools: session().may_create_topics && primary("New topic", createTopic) },
    h("div", { class: "welcome" },
      snippet("Give any Kafka client this as bootstrap.servers", "address", bootstrap),
      listeners.length > 1 && quiet(`Clients in another network may need another listener: ${listeners.join(", ")}`),
      snippet("Or send a first record from a terminal", "commands", commands.filter(Boolean).join("\n")),
      quiet(sentence("If the listener needs TLS or a login, add `--client-config FILE`."))));
}
