// Decodes a device's messages, and acknowledges each one only when the device has stored it.

/** @typedef {{ kind: "text", id: string, from: string, room?: string, text: string }} Text */
/** @typedef {{ key: string } & (Text | { kind: "tick", id: string } | { kind: "epoch" })} Entry A repeat has the same key. */
/** @typedef {Entry | { kind: "presence", online: boolean, at: number } | { kind: "unreadable" }} Message */

export const EPOCH = "$session/epoch";
const RETRY_MS = 1000;

/**
 * The client reads nothing while `store` runs, so `store` must not await a publish or a subscription.
 * @param {import("mqtt").MqttClient} client
 * @param {(message: Message) => Promise<void>} store
 * @param {(error: unknown) => void} reportFailure
 */
export function receive(client, store, reportFailure) {
  client.handleMessage = async ({ topic, payload }, done) => {
    const { stream } = client;
    const isOpen = () => client.stream === stream && client.connected && !client.disconnecting;
    const message = decode(topic, payload.toString());
    // After done(error), MQTT.js would go on to the next message.
    while (isOpen()) {
      try {
        await store(message);
        break;
      } catch (error) {
        reportFailure(error);
        await new Promise((resolve) => setTimeout(resolve, RETRY_MS));
      }
    }
    // On a later connection, this acknowledgement could discard another message. The broker repeats this one.
    if (client.stream === stream) done(isOpen() ? undefined : new Error("the connection has ended"));
  };
}

/**
 * @param {string} topic
 * @param {string} payload
 * @returns {Message}
 */
function decode(topic, payload) {
  if (topic === EPOCH) return { kind: "epoch", key: `epoch/${payload}` };
  const [root, , kind] = topic.split("/");
  try {
    const { id, from, room, text, online, at } = JSON.parse(payload);
    if (root === "presence") {
      expectType("boolean", { online });
      expectType("number", { at });
      return { kind: "presence", online, at };
    }
    expectType("string", { id });
    if (kind === "delivered") return { kind: "tick", key: `tick/${id}`, id };
    expectType("string", { from, text, room: room ?? "" });
    return { kind: "text", key: `text/${from}/${id}`, id, from, room, text };
  } catch (error) {
    console.warn(`skipped a message on ${topic}: ${error}`);
    return { kind: "unreadable" };
  }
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
