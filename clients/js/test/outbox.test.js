// The messages that `send` takes, and those that it rejects.

import assert from "node:assert/strict";
import { test } from "node:test";
import { memoryStorage } from "../dist/storage.js";
import { createWorld } from "./model/app.js";
import { INBOX, SOMETIMES_HEARD, STRANGER, TOPICS } from "./model/broker.js";

const TOPIC = TOPICS.allowed;
const LOGIN = { username: "u1", password: "0" };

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

test("a full topic leaves room for others, until the outbox holds ten such topics", async () => {
  const { simulation, broker, client, acceptedIds } = startPhone({ outboxLimit: 2 });
  broker.hasSubscriber = false;
  for (const id of ["0", "1"]) await client.send(SOMETIMES_HEARD, { id });
  await assert.rejects(client.send(SOMETIMES_HEARD, {}), { code: "outbox-full" });
  await client.send(TOPIC, { id: "text" });
  await simulation.run(1000);
  assert.deepEqual(acceptedIds(), ["text"]);
  for (let count = 0; count < 18; count++) await client.send(`topic ${count}`, {});
  await assert.rejects(client.send(TOPIC, {}), { code: "outbox-full" });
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
  await Promise.all([client.close(), simulation.run(2000)]);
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

test("a binary value in a body is rejected, unless it has toJSON", async () => {
  const { storage, client } = startPhone();
  const bytes = new Uint8Array([1]);
  for (const file of [bytes, bytes.buffer, new DataView(bytes.buffer), new Float32Array(1), new Blob(["a"])]) {
    await assert.rejects(client.send(TOPIC, { files: [{ file }] }), { code: "invalid", message: /binary/ });
    assert.throws(() => client.sendTransient(TOPIC, { file }), { code: "invalid" });
  }
  await assert.rejects(client.send(TOPIC, new Blob(["a"])), { code: "invalid" });
  assert.deepEqual(await storage.read("u1", 0), []);
  await client.send(TOPIC, { file: Buffer.from([1]) });
});

test("only its own topic waits behind a message that nobody subscribes to", async () => {
  const { simulation, broker, app, client, acceptedIds } = startPhone();
  broker.hasSubscriber = false;
  for (const id of ["first", "second"]) await client.send(SOMETIMES_HEARD, { id });
  await client.send(TOPIC, { id: "other" });
  await simulation.run(600_000);
  assert.deepEqual([acceptedIds(), app.statuses.get("first")], [["other"], "pending"]);
  assert.ok(broker.counts.publishes < 80, `${broker.counts.publishes} attempts`);
  broker.hasSubscriber = true;
  await simulation.run(16_000);
  assert.deepEqual(acceptedIds(), ["other", "first", "second"]);
});

for (const [deviceTopics, status] of [
  [undefined, "pending"],
  [["other/#"], "pending"],
  [["other/#", SOMETIMES_HEARD], "sent"],
  [["#"], "sent"],
]) {
  test(`a message that no backend hears is ${status} with the deviceTopics ${deviceTopics}`, async () => {
    const outgoing = [];
    const onStatus = (message) => outgoing.push(message);
    const { simulation, broker, app, client } = startPhone({
      filters: [INBOX, SOMETIMES_HEARD],
      deviceTopics,
      onStatus,
    });
    broker.hasSubscriber = false;
    await client.send(SOMETIMES_HEARD, {});
    await simulation.run(5000);
    assert.deepEqual([outgoing.at(-1).status, app.errors.length > 0], [status, status === "pending"]);
  });
}

test("a filter that the app adds, removes and adds again reveals another person's login too", async () => {
  let attempts = 0;
  const credentials = () => ({ username: ++attempts < 3 ? STRANGER : "u1", password: "0" });
  const { simulation, client, acceptedIds } = startPhone({ filters: [], credentials });
  const changes = [client.subscribe(INBOX), client.unsubscribe(INBOX), client.subscribe(INBOX)];
  await client.send(TOPIC, { id: "0" });
  await Promise.all([...changes, simulation.run(10_000)]);
  assert.deepEqual([attempts, acceptedIds()], [3, ["0"]]);
});

test("a filter from subscribe reveals another person's login, and credentials learns of it", async () => {
  const refusals = [];
  const credentials = ({ refused }) => ({ username: refusals.push(refused) < 3 ? STRANGER : "u1", password: "0" });
  const { simulation, client, acceptedIds } = startPhone({ filters: [], credentials });
  const subscribed = client.subscribe(INBOX);
  await client.send(TOPIC, { id: "0" });
  await Promise.all([subscribed, simulation.run(10_000)]);
  assert.deepEqual([refusals, acceptedIds()], [[false, true, true], ["0"]]);
});

for (const [filter, state] of [
  ["users/forbidden/u1", "connected"],
  ["u1/forbidden", "connected"],
  ["$SYS/u1/forbidden", "connected"],
  ["$share/u1/forbidden", "connected"],
  ["+/u1/forbidden", "connecting"],
  ["$share/group/chat/u1/forbidden", "connecting"],
  ["$queue/chat/u1/forbidden", "connecting"],
]) {
  test(`the client is ${state} if the broker forbids ${filter}, its only filter with the userid`, async () => {
    const { simulation, client } = startPhone({ filters: ["fanout/#", filter], credentials: () => LOGIN });
    await simulation.run(5000);
    assert.equal(client.state, state);
  });
}

test("the outbox waits under the login of another person, also after a failed subscription", async () => {
  const login = { username: STRANGER, password: "0" };
  const filters = ["news/#", "chat/u1/inbox"];
  const { simulation, broker, app, client, acceptedIds } = startPhone({ filters, credentials: () => login });
  await client.send(TOPIC, { id: "0" });
  simulation.failureRate = 1;
  await simulation.run(10_000);
  simulation.failureRate = 0;
  await simulation.run(60_000);
  assert.deepEqual([client.state, app.statuses.get("0")], ["connecting", "pending"]);
  assert.equal(app.errors.at(-1).code, "credentials");
  assert.equal(broker.sessions.size, 0, "the other person has kept the client id");
  login.username = "u1";
  await simulation.run(16_000);
  assert.deepEqual(acceptedIds(), ["0"]);
});

test("pause sends the outbox first, and has 2 s for that and for closing", async () => {
  const { simulation, broker, app, client, acceptedIds } = startPhone();
  await simulation.run(1000);
  for (const id of ["0", "1", "2"]) void client.send(TOPIC, { id });
  await Promise.all([client.pause(), simulation.run(1000)]);
  assert.deepEqual(acceptedIds(), ["0", "1", "2"]);

  client.resume();
  await simulation.run(1000);
  broker.outage = 0x80;
  await client.send(TOPIC, { id: "3" });
  const pausedAt = simulation.now;
  await Promise.all([client.pause(), simulation.run(3000)]);
  const { endedAt, closeLimitMs } = app.links[1];
  assert.deepEqual([endedAt - pausedAt, closeLimitMs], [1800, 200]);
});

test("a message leaves although close follows at once", async () => {
  const { simulation, client, acceptedIds } = startPhone();
  await simulation.run(1000);
  await client.send(TOPIC, { id: "0" });
  await Promise.all([client.close(), simulation.run(3000)]);
  assert.deepEqual(acceptedIds(), ["0"]);
});

test("cancel takes a pending message, but not one that the broker confirms first", async () => {
  const { simulation, storage, app, client, acceptedIds } = startPhone();
  await simulation.run(1000);
  for (const id of ["in flight", "waiting", "kept"]) await client.send(TOPIC, { id });
  await simulation.run(0);
  app.disk.cancelled.add("waiting");
  const results = Promise.all(["in flight", "waiting", "unknown"].map((id) => client.cancel(id)));
  await simulation.run(1000);
  assert.deepEqual(await results, [false, true, false]);
  assert.deepEqual(acceptedIds(), ["in flight", "kept"]);
  assert.deepEqual([...app.statuses.values()], ["sent", "cancelled", "sent"]);
  assert.deepEqual(await storage.read("u1", 0), []);
});

test("a message stays pending if the storage cannot cancel it", async () => {
  const storage = { ...memoryStorage(), remove: () => Promise.reject(new Error("the disk fails")) };
  const { simulation, client, acceptedIds } = startPhone({ storage });
  await client.send(TOPIC, { id: "0" });
  await assert.rejects(client.cancel("0"), { code: "storage" });
  await simulation.run(1000);
  assert.deepEqual(acceptedIds(), ["0"]);
});

test("close clears a storage that has no method for that, and spares other userids", async () => {
  const storage = { ...memoryStorage(), clear: undefined };
  await storage.append("u2", "of u2");
  await storage.setEpoch("u1", "7");
  const { client } = startPhone({ storage, onStatus() {} });
  void client.send(TOPIC, { id: "still being stored" });
  await client.close({ clear: true });
  assert.deepEqual([await storage.read("u1", 0), await storage.getEpoch("u1")], [[], ""]);
  assert.equal((await storage.read("u2", 0)).length, 1);
});
