// The list of AMQP queues, and one queue with its bindings.

import { call, canWrite } from "./api.js";
import { badge, box, bytes, card, code, duration, facts, go, heading, hint, link, number, table } from "./dom.js";
import { bindingColumns, exchangeLink } from "./exchanges.js";
import { confirmed } from "./forms.js";
import { live, PAGE_SIZE, pager } from "./live.js";
import { AMQP_QUEUE, consumerList, loadQueue, lossList, queue as messageList } from "./queue.js";

/** @type {Page} */
export const amqpQueues = (params, signal) => [
  heading("AMQP queues"),
  card(
    "Queues",
    hint("The queues of MQTT clients are on the pages of their sessions."),
    live(
      signal,
      () => call("GET queues", { query: { after: params.after, limit: PAGE_SIZE } }),
      ({ queues, next }) => [
        table(queues, "There are no AMQP queues.", {
          Queue: ({ name }) => link(name, "queues/show", { name }),
          Consumers: consumers,
          Ready: ({ ready }) => number(ready),
          Size: ({ ready_bytes }) => bytes(ready_bytes),
          Unacknowledged: ({ unacknowledged }) => number(unacknowledged),
          Bindings: ({ bindings }) => number(bindings),
        }),
        pager("queues", params, next),
      ],
    ),
  ),
];

/** @type {Page} */
export const amqpQueue = ({ name = "", after }, signal) => [
  heading(name),
  live(
    signal,
    () => Promise.all([call("GET queues/{}", { name }), loadQueue(name, after, AMQP_QUEUE)]),
    ([{ queue, details, binding_keys, other_bindings }, page]) => [
      summary(queue),
      details && box("columns", consumerList("Consumers", details), lossList(details)),
      box(
        "columns",
        card(
          "Bindings",
          (binding_keys.length > 0 || other_bindings.length === 0) &&
            table(binding_keys, "None. Only messages to the default exchange reach this queue.", {
              "Key in the MQTT exchange": (key) => (key ? code(key) : "(empty)"),
            }),
          other_bindings.length > 0 &&
            table(other_bindings, "", { Exchange: ({ source }) => exchangeLink(source), ...bindingColumns }),
        ),
        settings(queue, details),
      ),
      messageList(name, after, page, AMQP_QUEUE),
    ],
  ),
];

/** @param {Schemas["Queue"]} queue */
function consumers({ consumers, ready }) {
  if (consumers) return badge(number(consumers), "good");
  return badge("none", ready ? "bad" : "");
}

/** @param {Schemas["Queue"]} queue */
const summary = (queue) =>
  card(
    "Messages",
    facts({
      Consumers: consumers(queue),
      Ready: number(queue.ready),
      Size: bytes(queue.ready_bytes),
      Unacknowledged: number(queue.unacknowledged),
    }),
    canWrite() && actions(queue),
  );

/** @param {Schemas["Queue"]} queue */
function actions({ name }) {
  const remove = () => call("DELETE queues/{}", { name }).then(() => go("queues"));
  return box(
    "actions",
    confirmed(
      "Delete queue",
      `Delete ${name}?`,
      "Its messages and bindings are deleted, and its consumers are cancelled.",
      remove,
    ),
  );
}

/** @param {Schemas["QueueUse"]} use */
function creator({ creator, lacks_trusted_creator }) {
  if (creator === null) return "an import, or not known";
  return lacks_trusted_creator ? `${creator} (untrusted, disabled or deleted)` : creator;
}

/**
 * @param {Schemas["Queue"]} queue
 * @param {Schemas["QueueUse"] | null} details
 */
function settings(queue, details) {
  /** @type {(value: number | null, show: (value: number) => string) => string} */
  const limit = (value, show) => (value === null ? "none" : show(value));
  const millis = (/** @type {number} */ value) => (value < 2000 ? `${value} ms` : duration(value / 1000));
  const isLimited = queue.messages_max !== null || queue.bytes_max !== null;
  return card(
    "Settings",
    facts({
      Type: `${queue.kind}, ${queue.durable ? "durable" : "transient"}`,
      ...(queue.auto_delete && { "Auto-delete": "with its last consumer" }),
      ...(queue.exclusive && { Exclusive: "ends with its connection" }),
      ...(details && { Creator: creator(details) }),
      Policy: queue.policy ?? "none",
      ...(queue.operator_policy !== null && { "Operator policy": queue.operator_policy }),
      "Message TTL": limit(queue.message_ttl_millis, millis),
      "Length limit": limit(queue.messages_max, number),
      "Size limit": limit(queue.bytes_max, bytes),
      ...(isLimited && { "When full": queue.rejects_publish ? "refuses new messages" : "drops the oldest" }),
      "Expiry if unused": limit(queue.expires_millis, millis),
      "Delivery limit": limit(queue.delivery_limit, number),
      "Dead-letter exchange": queue.dead_letter_exchange === null ? "none" : exchangeLink(queue.dead_letter_exchange),
      ...(queue.dead_letter_key !== null && { "Dead-letter key": code(queue.dead_letter_key) }),
    }),
  );
}
