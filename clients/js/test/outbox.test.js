// The messages that `send` takes, and those that it rejects.

import assert from "node:assert/strict";
import { test } from "node:test";
import { memoryStorage } from "../dist/storage.js";
import { createWorld } from "./model/app.js";
import { TOPICS } from "./model/broker.js";

const TOPIC = TOPICS.allowed;

/** Its storage needs no simulated time, so that a test can await `send`. */
function startPhone(options) {
  const world = createWorld();
  const storage = memoryStorage();
  const app = world.start({ storage, ...options });
  const acceptedIds = () => world.broker.accepted.map(({ id }) => id);
  return { ...world, storage, app, client: app.client, acceptedIds };
}

test("a full outbox rejects a message, until the broker has taken one", async () => {
  const { simulation, client, acceptedIds } = startPhone({ outboxLimit: 2 });
  const results = await Promise.allSettled(["0", "1", "2"].map((id) => client.send(TOPIC, { id })));
  assert.deepEqual(
    results.map(({ value, reason }) => value ?? reason.code),
    ["0", "1", "outbox-full"],
  );
  await simulation.run(1000);
  await client.send(TOPIC, { id: "3" });
  await simulation.run(1000);
  assert.deepEqual(acceptedIds(), ["0", "1", "3"]);
});

test("an id that is in the outbox is not added again", async () => {
  const { simulation, client, acceptedIds } = startPhone();
  await Promise.all([client.send(TOPIC, { id: "0" }), client.send(TOPIC, { id: "0" })]);
  await simulation.run(1000);
  assert.deepEqual(acceptedIds(), ["0"]);
});

test("send takes a copy of the body, and gives it an id", async () => {
  const { simulation, broker, client } = startPhone();
  const body = { text: "before" };
  const sending = client.send(TOPIC, body);
  body.text = "after";
  const id = await sending;
  await simulation.run(1000);
  assert.match(id, /^[0-9a-f]{32}$/);
  assert.deepEqual(broker.accepted, [{ text: "before", id }]);
  assert.deepEqual(body, { text: "after" });
});

test("an outbox belongs to one userid", async () => {
  const { simulation, start, storage, client, acceptedIds } = startPhone();
  await client.send(TOPIC, { id: "of u1" });
  await client.close();
  const other = start({ storage, userid: "u2", clientId: "other" });
  await other.client.send(TOPIC, { id: "of u2" });
  await simulation.run(10_000);
  assert.deepEqual(acceptedIds(), ["of u2"]);
  start({ storage });
  await simulation.run(10_000);
  assert.deepEqual(acceptedIds(), ["of u2", "of u1"]);
});

test("a damaged record is reported once, and skipped", async () => {
  const { simulation, storage, app, client, acceptedIds } = startPhone();
  for (const data of ["{", "null", '{"id": "0"}']) await storage.append("u1", data);
  await client.send(TOPIC, { id: "intact" });
  await simulation.run(60_000);
  assert.deepEqual(acceptedIds(), ["intact"]);
  assert.deepEqual(
    app.errors.map(({ code }) => code),
    ["storage", "storage", "storage"],
  );
});

test("an invalid topic or body is rejected, and not stored", async () => {
  const { storage, client } = startPhone();
  const circular = {};
  circular.self = circular;
  for (const topic of ["", "a/+", "a/#", "a\0", "a\n", "\ud800", "\uffff", "ü".repeat(32_768), undefined]) {
    await assert.rejects(client.send(topic, {}), { code: "invalid" });
  }
  for (const body of [undefined, null, "text", [], new Date(), circular, { id: 7 }, { id: "" }]) {
    await assert.rejects(client.send(TOPIC, body), { code: "invalid" });
  }
  assert.deepEqual(await storage.read("u1", 0), []);
});

// Above 127 and 16,383, the Remaining Length takes another byte (MQTT 5.0 §1.5.5).
for (const [maxPacketSize, remainingLength] of [
  [129, 127],
  [130, 127],
  [131, 128],
  [16_386, 16_383],
  [16_387, 16_383],
  [16_388, 16_384],
]) {
  test(`a Maximum Packet Size of ${maxPacketSize} takes a Remaining Length of ${remainingLength}`, async () => {
    const { simulation, broker, client } = startPhone({ encode: ({ bytes }) => `{}${" ".repeat(bytes - 2)}` });
    broker.maxPacketSize = maxPacketSize;
    await simulation.run(1000);
    // Both kinds have the lengths of the topic and of the properties.
    const room = remainingLength - 2 - TOPIC.length - 1;
    const besidePacketId = room - 2;
    const besideExpiry = room - 5;
    await client.send(TOPIC, { bytes: besidePacketId });
    await assert.rejects(client.send(TOPIC, { bytes: besidePacketId + 1 }), { code: "too-large" });
    client.sendTransient(TOPIC, { bytes: besideExpiry });
    assert.throws(() => client.sendTransient(TOPIC, { bytes: besideExpiry + 1 }), { code: "too-large" });
  });
}

test("another message with an id that is in the outbox is rejected", async () => {
  const { client } = startPhone();
  await client.send(TOPIC, { id: "0", kind: "read" });
  await assert.rejects(client.send(TOPIC, { id: "0", kind: "like" }), { code: "invalid" });
});
