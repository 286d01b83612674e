// How full the session store is, its largest and oldest queues, and the users' accounts.

import { call } from "./api.js";
import { badge, bytes, card, code, facts, heading, hint, link, notice, number, table, time } from "./dom.js";
import { live } from "./live.js";

/** From this part of the store on, no backlog grows. */
const BUDGET = 0.75;

/** @type {Page} */
export const store = (_params, signal) => [
  heading("Store usage"),
  live(
    signal,
    () => call("GET store"),
    (status) => [
      usage(status),
      card("Largest queues", queues(status.largest)),
      card(
        "Oldest queues",
        status.overflow === "drop_oldest" &&
          hint("A full store drops from backlogs first, and then from the oldest device queues."),
        queues(status.oldest),
      ),
      card("Users who hold most", accounts(status)),
    ],
  ),
];

/** @type {(value: number, max: number, show: (value: number) => string) => string} */
const part = (value, max, show) => (max ? `${show(value)} of ${show(max)}` : show(value));

/** @param {Schemas["Store"]} status */
export const accounts = (status) =>
  table(status.accounts, "No user holds anything.", {
    "User id": ({ userid }) => link(userid, "userids/show", { userid }),
    Memory: (account) => part(account.memory_bytes, status.account_bytes_max, bytes),
    "Waiting for the backend": (account) => part(account.input_messages, status.input_messages_max, number),
    "Their size": (account) => part(account.input_bytes, status.input_bytes_max, bytes),
    "Queued for it": (account) => `${number(account.queued_messages)} (${bytes(account.queued_bytes)})`,
  });

/** @param {Schemas["Store"]} status */
function usage(status) {
  const { messages, messages_max, bytes: used, bytes_max, evicted, delayed } = status;
  const { memory_bytes = 0, memory_bytes_max = 0 } = status;
  const ofMemory = memory_bytes_max && memory_bytes / memory_bytes_max;
  const ratio = Math.max(messages_max && messages / messages_max, bytes_max && used / bytes_max, ofMemory);
  const isAtLastResort = status.memory_limit_derived && ofMemory >= BUDGET;
  const drops = status.overflow === "drop_oldest" && !isAtLastResort;
  const whenFull = drops ? "drops the oldest messages" : "refuses new messages";
  const oldestAt = status.oldest[0]?.oldest_at;
  return card(
    "Use",
    ratio >= BUDGET && notice(`The store is ${Math.round(ratio * 100)} % full. A full store ${whenFull}.`, "warning"),
    facts({
      Messages: part(messages, messages_max, number),
      Size: part(used, bytes_max, bytes),
      Memory: part(memory_bytes, memory_bytes_max, bytes),
      "Oldest message": oldestAt ? time(oldestAt) : "–",
      "When full": whenFull,
      "Dropped to make room": number(evicted),
      Delayed: link(number(delayed), "delayed"),
    }),
  );
}

/** @param {Schemas["StoredQueue"][]} rows */
const queues = (rows) =>
  table(rows, "No queue holds a message.", {
    Queue: name,
    Kind: ({ kind, backend }) => (backend ? `${kind} of the backend` : kind),
    User: ({ username }) => username ?? "–",
    State: ({ online }) => badge(online ? "online" : "offline", online ? "good" : ""),
    Messages: ({ messages }) => number(messages),
    Size: (queue) => bytes(queue.bytes),
    Oldest: ({ oldest_at }) => (oldest_at ? time(oldest_at) : "–"),
  });

/** @param {Schemas["StoredQueue"]} queue */
function name({ kind, name }) {
  if (kind === "session") return link(name, "sessions/show", { clientid: name });
  if (kind === "group") return link(name, "groups/show", { group: name });
  return kind === "queue" ? link(name, "queues/show", { name }) : code(name);
}
