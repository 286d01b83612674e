// Checks what the backend sends, and turns it into changes of the stored texts.

/** @typedef {import("./store.js").Text} Text */
/** @typedef {{ kind: "presence", online: boolean, at: number } | { kind: "change", change: Text }} Message */

/**
 * If this throws, the client skips the message. A message that made `onMessage` throw would block all later ones.
 * @param {Uint8Array} payload
 * @param {string} topic
 * @returns {Message}
 */
export function decode(payload, topic) {
  const [root, userid, kind] = topic.split("/");
  const body = JSON.parse(new TextDecoder().decode(payload));
  const { id, reason, online, at } = body;
  if (root === "presence") {
    expectType("boolean", { online });
    expectType("number", { at });
    return { kind: "presence", online, at };
  }
  if (kind === "delivered") {
    expectType("string", { id });
    return { kind: "change", change: { from: userid, id, isDelivered: true } };
  }
  if (kind === "refused") {
    expectType("string", { id, reason });
    return { kind: "change", change: { from: userid, id, ...refusal(reason) } };
  }
  return { kind: "change", change: textOf(body) };
}

/**
 * @param {Text} body A text from the broker or from the history.
 * @returns {Text}
 */
export function textOf({ from, id, to, room, text, at }) {
  expectType("string", { from, id, text, to: to ?? "", room: room ?? "" });
  expectType("number", { at });
  return { from, id, to, room, text, at };
}

/**
 * A refused text gets no time from the backend, so the device's clock gives it a place in the list.
 * @param {string} reason
 */
export function refusal(reason) {
  return { refusal: reason, at: Date.now() };
}

/**
 * @param {string} type
 * @param {Record<string, unknown>} fields
 */
function expectType(type, fields) {
  for (const [name, value] of Object.entries(fields)) {
    if (typeof value !== type) throw new Error(`${name} is not a ${type}`);
  }
}
