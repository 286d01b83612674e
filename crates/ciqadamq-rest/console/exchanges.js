// The list of AMQP exchanges, and one exchange with its bindings.

import { call, canWrite } from "./api.js";
import { badge, box, card, code, facts, go, heading, hint, link, number, table } from "./dom.js";
import { confirmed } from "./forms.js";
import { live, PAGE_SIZE, pager } from "./live.js";

const DEFAULT_EXCHANGE = "amq.default";

/** @param {string} name */
export const exchangeLink = (name) => link(name, "exchanges/show", { name });

/** The columns that every table of bindings has. */
export const bindingColumns = {
  Key: (/** @type {Schemas["Binding"]} */ { key }) => (key ? code(key) : "(empty)"),
  Arguments: (/** @type {Schemas["Binding"]} */ binding) =>
    Object.keys(binding.arguments).length ? code(JSON.stringify(binding.arguments)) : "none",
};

/** @type {Page} */
export const amqpExchanges = (params, signal) => [
  heading("AMQP exchanges"),
  card(
    "Exchanges",
    live(
      signal,
      () => call("GET exchanges", { query: { after: params.after, limit: PAGE_SIZE } }),
      ({ exchanges, next }) => [
        table(exchanges, "There are no more exchanges.", {
          Exchange: ({ name }) => exchangeLink(name),
          Type: ({ kind }) => kind,
          Origin: origin,
          Bindings: ({ bindings }) => number(bindings),
        }),
        pager("exchanges", params, next),
      ],
    ),
  ),
];

/** @type {Page} */
export const amqpExchange = ({ name = "" }, signal) => [
  heading(name),
  live(
    signal,
    () => call("GET exchanges/{}", { name }),
    ({ exchange, outgoing, incoming }) => [
      settings(exchange),
      card(
        "Outgoing bindings",
        outgoing.length < exchange.bindings && hint(`The first ${number(outgoing.length)} are shown.`),
        table(outgoing, name === DEFAULT_EXCHANGE ? "None. A routing key is the name of a queue." : "None.", {
          To: destination,
          Kind: ({ destination_kind }) => destination_kind,
          ...bindingColumns,
        }),
      ),
      card(
        "Incoming bindings",
        table(incoming, "None.", { From: ({ source }) => exchangeLink(source), ...bindingColumns }),
      ),
    ],
  ),
];

/** @param {Schemas["Exchange"]} exchange */
function origin({ mqtt, built_in }) {
  if (mqtt) return badge("MQTT", "good");
  return badge(built_in ? "built-in" : "declared");
}

/** @param {Schemas["Binding"]} binding */
function destination({ destination: name, destination_kind }) {
  return destination_kind === "queue" ? link(name, "queues/show", { name }) : exchangeLink(name);
}

/** @param {Schemas["Exchange"]} exchange */
function settings(exchange) {
  const { name, alternate_exchange } = exchange;
  const remove = () => call("DELETE exchanges/{}", { name }).then(() => go("exchanges"));
  const warning = "Its bindings are deleted, and a publish to it closes the channel. Queues keep their messages.";
  return card(
    "Settings",
    facts({
      Type: `${exchange.kind}, ${exchange.durable ? "durable" : "transient"}`,
      Origin: origin(exchange),
      ...(exchange.auto_delete && { "Auto-delete": "with its last outgoing binding" }),
      ...(exchange.internal && { Internal: "clients cannot publish to it" }),
      "Alternate exchange": alternate_exchange === null ? "none" : exchangeLink(alternate_exchange),
    }),
    canWrite() &&
      !exchange.built_in &&
      box("actions", confirmed("Delete exchange", `Delete ${name}?`, warning, remove)),
  );
}
