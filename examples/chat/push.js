// The push worker, and a stand-in for the push service.

const { parseObject } = require("./failures.js");

/** A real backend keeps the tokens in its database. The app is no longer installed on u2's old phone. */
const TOKENS = new Map([
  ["u1", new Set(["u1-phone"])],
  ["u2", new Set(["u2-old-phone", "u2-phone"])],
  ["u3", new Set(["u3-phone"])],
]);
const OK = 200;
const GONE = 410;
/** A call that is cancelled may still have reached the phone, so the limit is generous. */
const REQUEST_MS = 20_000;

/**
 * @typedef {object} PushEvent
 * @property {string} userid
 * @property {string} topic
 * @property {"offline" | "disconnected" | "timeout" | "no_session"} reason
 * @property {string} payload
 * @property {boolean} [truncated] The payload is cut off, so it is no valid JSON.
 */

/** @typedef {{ userid: string, token: string, reason: string, text: string }} Notification */

/**
 * Notifies a user of a message that no device has acknowledged.
 * @param {PushEvent} event
 * @param {(notification: Notification) => Promise<void>} postpone
 */
async function push({ userid, topic, reason, payload, truncated }, postpone) {
  const tokens = TOKENS.get(userid);
  if (!tokens || ![`chat/${userid}/inbox`, `chat/${userid}/room`].includes(topic)) return;
  const message = truncated ? undefined : parseObject(payload);
  // The sender is a member of the room too.
  if (message?.from === userid) return;
  const text = message ? `${message.from} wrote ${JSON.stringify(message.text)}` : "a long message";
  for (const token of tokens) {
    const notification = { userid, token, reason, text };
    // If the whole event failed, each retry would notify the user's other phones again.
    await notify(notification).catch(() => postpone(notification));
  }
}

/**
 * Throws if a later attempt could succeed. A permanent refusal counts as done.
 * @param {Notification} notification
 */
async function notify({ userid, token, reason, text }) {
  const status = await callPushService(token, text, AbortSignal.timeout(REQUEST_MS));
  if (status === 429 || status >= 500) throw new Error(`the push service responded with ${status}`);
  if (status === GONE) TOKENS.get(userid)?.delete(token);
  if (status === OK) console.log(`push to ${userid} (${reason}): ${text}`);
  else console.log(`push refused for ${token}: status ${status}`);
}

/**
 * Stands in for Firebase Cloud Messaging or the Apple Push Notification service.
 * @param {string} token
 * @param {string} _text
 * @param {AbortSignal} _signal Pass it to `fetch`.
 * @returns {Promise<number>} The HTTP status.
 */
async function callPushService(token, _text, _signal) {
  return token === "u2-old-phone" ? GONE : OK;
}

module.exports = { notify, push };
