// Tabs that share an outbox.

import assert from "node:assert/strict";
import { test } from "node:test";
import { createWorld, Disk } from "./model/app.js";
import { TOPICS } from "./model/broker.js";

const TOPIC = TOPICS.allowed;

/** Both tabs are connected before the network gets its latency. */
async function startTabs(latencyMs) {
  const world = createWorld();
  const disk = new Disk();
  const tabs = Array.from({ length: 2 }, () => world.start({ clientId: undefined }, disk));
  await world.simulation.run(1000);
  world.broker.latencyMs = latencyMs;
  return { ...world, disk, tabs };
}

/** The second tab cancels the text that the first one has in flight. */
async function cancelInFlight(latencyMs) {
  const world = await startTabs(latencyMs);
  const { simulation, disk, tabs } = world;
  void tabs[0].send(TOPIC, { id: "0" });
  await simulation.run(300);
  disk.cancelled.add("0");
  const startedAt = simulation.now;
  const result = tabs[1].client.cancel("0").then((isCancelled) => ({ isCancelled, ms: simulation.now - startedAt }));
  return { ...world, result, statuses: () => tabs.map(({ statuses }) => statuses.get("0")) };
}

test("three tabs that connect together send most of their outbox once", async () => {
  const { simulation, broker, start } = createWorld();
  const disk = new Disk();
  for (let id = 0; id < 50; id++) {
    await disk.storage.append("u1", JSON.stringify({ id: `${id}`, topic: TOPIC, body: { id: `${id}` } }));
  }
  const tabs = Array.from({ length: 3 }, () => start({ clientId: undefined }, disk));
  await simulation.run(60_000);
  assert.ok(broker.accepted.length < 60, `${broker.accepted.length} messages`);
  for (const { statuses } of tabs) assert.deepEqual([...statuses.values()], Array(50).fill("sent"));
});

// The tabs' names are random, so each of them takes a turn as the author.
for (const author of [0, 1]) {
  test(`two tabs repeat at most one text on a slow link, if tab ${author} writes them`, async () => {
    const { simulation, broker, tabs } = await startTabs(2000);
    for (let id = 0; id < 10; id++) void tabs[author].send(TOPIC, { id: `${id}` });
    await simulation.run(90_000);
    assert.ok(broker.accepted.length <= 11, `${broker.accepted.length} messages`);
    assert.deepEqual([...tabs[author].statuses.values()], Array(10).fill("sent"));
  });
}

test("a tab on a dead link keeps the others from its message for at most 5 s", async () => {
  const { simulation, broker, tabs } = await startTabs(10);
  tabs[0].links[0].publish = () => new Promise(() => {});
  void tabs[0].send(TOPIC, { id: "0" });
  await simulation.run(300);
  void tabs[1].send(TOPIC, { id: "1" });
  await simulation.run(5500);
  assert.equal(broker.accepted.length, 2);
});

for (const first of [0, 1]) {
  test(`a tab does not wait for one that has sent all it has, if tab ${first} writes first`, async () => {
    const { simulation, broker, tabs } = await startTabs(10);
    void tabs[first].send(TOPIC, { id: "0" });
    await simulation.run(300);
    void tabs[1 - first].send(TOPIC, { id: "1" });
    await simulation.run(200);
    assert.equal(broker.accepted.length, 2);
  });
}

test("cancel is too late for a message that another tab has in flight", async () => {
  const { simulation, result, statuses } = await cancelInFlight(3000);
  await simulation.run(7000);
  assert.deepEqual([(await result).isCancelled, statuses()], [false, ["sent", "sent"]]);
});

test("cancel waits 10 s for another tab, and both tabs report a later confirmation", async () => {
  const { simulation, result, statuses } = await cancelInFlight(7000);
  await simulation.run(11_000);
  assert.deepEqual([(await result).isCancelled, statuses()], [true, ["cancelled", "cancelled"]]);
  await simulation.run(4000);
  assert.deepEqual(statuses(), ["sent", "sent"]);
});

for (const [fault, disturb, limitMs] of [
  ["loses its link", (tab) => tab.links[0].cut(), 200],
  ["is killed", (tab) => tab.kill(), 2500],
]) {
  test(`cancel goes on when the tab with the message in flight ${fault}`, async () => {
    const { simulation, broker, tabs, result } = await cancelInFlight(3000);
    disturb(tabs[0]);
    await simulation.run(60_000);
    const { isCancelled, ms } = await result;
    assert.deepEqual([isCancelled, broker.accepted], [true, []]);
    assert.ok(ms < limitMs, `${ms} ms`);
  });
}
