// A phone that starts from a copy of another phone's storage.

import assert from "node:assert/strict";
import { test } from "node:test";
import { memoryStorage } from "../dist/storage.js";
import { createWorld } from "./model/app.js";

function createPhones() {
  const world = createWorld();
  const startPhone = (storage, options) => {
    const phone = { storage, gaps: 0 };
    phone.app = world.start({ storage, onGap: () => phone.gaps++, onMessage() {}, ...options });
    // The app's own check knows only its default handler.
    phone.app.noteAcknowledgement = () => {};
    return phone;
  };
  const say = (ms = 1000) => {
    world.broker.say();
    return world.simulation.run(ms);
  };
  return { ...world, startPhone, say };
}

async function copyOf(storage) {
  const copy = memoryStorage();
  await copy.setEpoch("u1", await storage.getEpoch("u1"));
  return copy;
}

/** The backup is taken on a link that has raised its mark already. Each ending must raise it again. */
const ENDINGS = {
  "is closed": ({ app }) => app.client.close(),
  "is paused": ({ app }) => app.client.pause(),
  "dies a minute later": ({ app }, simulation) => simulation.after(60_000, () => app.kill()),
};

for (const [ending, end] of Object.entries(ENDINGS)) {
  test(`a backup has a gap if the old phone acknowledges a message and ${ending}`, async () => {
    const { simulation, startPhone, say } = createPhones();
    const old = startPhone(memoryStorage());
    await simulation.run(1000);
    await say();
    const backup = await copyOf(old.storage);
    await say();
    end(old, simulation);
    await simulation.run(70_000);
    const restored = startPhone(backup);
    await simulation.run(1000);
    assert.deepEqual([old.gaps, restored.gaps], [1, 1]);
  });
}

test("a backup has no gap if the old phone has acknowledged nothing since", async () => {
  const { simulation, startPhone, say } = createPhones();
  const old = startPhone(memoryStorage());
  await simulation.run(1000);
  await say();
  const backup = await copyOf(old.storage);
  old.app.links[0].cut();
  await simulation.run(600_000);
  old.app.kill();
  const restored = startPhone(backup);
  await simulation.run(1000);
  assert.deepEqual([restored.app.client.state, restored.gaps], ["connected", 0]);
});

for (const filters of [["chat/u1/inbox"], []]) {
  test(`a kill in the reload does not hide the gap of a backup, with ${filters.length} filters`, async () => {
    const { simulation, startPhone, say } = createPhones();
    const old = startPhone(memoryStorage());
    await simulation.run(1000);
    const backup = await copyOf(old.storage);
    await say();
    old.app.kill();
    const killed = startPhone(backup, { filters, onGap: () => new Promise(() => {}) });
    await say(100_000);
    killed.app.kill();
    const restored = startPhone(backup, { filters });
    await simulation.run(1000);
    assert.equal(restored.gaps, 1);
  });
}

test("a busy phone raises its mark once a minute, and a tab never", async () => {
  const { simulation, broker, startPhone, say } = createPhones();
  const phones = [startPhone(memoryStorage()), startPhone(memoryStorage(), { clientId: undefined })];
  await simulation.run(1000);
  for (let second = 0; second < 170; second++) await say();
  assert.deepEqual([broker.counts.marks, ...phones.map(({ gaps }) => gaps)], [3, 1, 1]);
});
