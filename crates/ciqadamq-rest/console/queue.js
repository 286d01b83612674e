// The messages that wait in one session, group or AMQP queue, and who takes them.

import { call, canWrite } from "./api.js";
import {
  badge,
  box,
  button,
  bytes,
  card,
  code,
  facts,
  failure,
  fill,
  h,
  hint,
  link,
  number,
  table,
  time,
} from "./dom.js";
import { confirmed } from "./forms.js";
import { pager } from "./live.js";

const PAGE_SIZE = "10";

/** @type {QueueOwner} */
const SESSION = {
  route: "sessions/{}/messages",
  page: "sessions/show",
  parameter: "clientid",
  afterPurge: "The client will never get them. Its session and subscriptions stay.",
};

/** @type {QueueOwner} */
export const GROUP = {
  route: "groups/{}/messages",
  page: "groups/show",
  parameter: "group",
  afterPurge: "No member will get them. The messages that members have taken stay, except in an HTTP group.",
};

/** @type {QueueOwner} */
export const AMQP_QUEUE = {
  route: "queues/{}/messages",
  page: "queues/show",
  parameter: "name",
  afterPurge: "No consumer will get them. Unacknowledged messages and the bindings stay.",
};

/**
 * @param {string} title
 * @param {Schemas["QueueUse"]} use
 */
export const consumerList = (title, { consumers }) =>
  card(
    title,
    table(consumers, "None.", {
      "Client id": ({ clientid }) => link(clientid, "sessions/show", { clientid }),
      User: ({ username }) => username,
      State: ({ node }) => (node === null ? badge("offline", "bad") : badge(`on node ${node}`, "good")),
    }),
  );

/** @param {Schemas["QueueUse"]} use */
export const lossList = ({ losses }) =>
  card(
    "Can it drop messages?",
    ...(losses.length ? losses : ["No. At a limit it refuses new messages."]).map((loss) => h("p", {}, loss)),
  );

/**
 * Returns a failure as text, because the rest of the session's page is useful without the queue.
 * @param {string} name The client id, the group or the queue.
 * @param {string} [after]
 */
export const loadQueue = (name, after, owner = SESSION) =>
  call(`GET ${owner.route}`, { name, query: { after, limit: PAGE_SIZE } }).catch((error) => String(error.message));

/**
 * @param {string} name
 * @param {string | undefined} after
 * @param {Schemas["QueuedMessageList"] | string} page
 */
export function queue(name, after, page, owner = SESSION) {
  if (typeof page === "string") return card("Queued messages", failure(page));
  const skipped = Number(after || 0);
  const rows = page.messages.map((message, index) => ({ ...message, position: skipped + index }));
  const purge = confirmed("Purge queue", `Discard the queued messages of ${name}?`, owner.afterPurge, () =>
    call(`DELETE ${owner.route}`, { name }),
  );
  return card(
    "Queued messages",
    rows.length > 0 && hint(`${number(skipped + 1)} to ${number(skipped + rows.length)} of ${number(page.total)}`),
    table(rows, page.total ? "The queue ends before this page." : "Nothing is queued.", {
      Topic: ({ topic }) => code(topic),
      QoS: ({ qos, in_flight }) => (in_flight ? `${qos}, unacknowledged` : String(qos)),
      Size: (message) => bytes(message.bytes),
      Published: ({ published_at }) => (published_at ? time(published_at) : "–"),
      Expires: ({ expires_at }) => (expires_at ? time(expires_at) : "never"),
      ...(canWrite() && {
        Payload: ({ position }) => button("View", () => showPayload(() => loadPayload(owner, name, position))),
      }),
    }),
    pager(owner.page, { [owner.parameter]: name, after }, page.next),
    canWrite() && page.total > 0 && box("actions", purge),
  );
}

/**
 * @param {QueueOwner} owner
 * @param {string} name The client id, the group or the queue.
 * @param {number} position
 */
async function loadPayload(owner, name, position) {
  const query = { payloads: "true", after: String(position), limit: "1" };
  const [message] = (await call(`GET ${owner.route}`, { name, query })).messages;
  if (!message) throw new Error("The message has left the queue.");
  return message;
}

/**
 * Each read is audited, so payloads are loaded only on request.
 * @param {() => Promise<Schemas["QueuedMessage"]>} load
 */
export async function showPayload(load) {
  const content = box("stack", hint("Loading…"));
  const close = button("Close", () => dialog.close());
  const dialog = h("dialog", { ariaLabel: "Payload" }, h("h2", {}, "Payload"), box("stack", content, box("", close)));
  dialog.onclose = () => dialog.remove();
  document.body.append(dialog);
  dialog.showModal();
  try {
    const message = await load();
    fill(content, [
      facts({ Topic: code(message.topic), Encoding: message.encoding }),
      h("pre", {}, message.payload),
      hint("The audit log records this access."),
    ]);
  } catch (error) {
    fill(content, [failure(error)]);
  }
}
