// Callbacks of the application that hang or are slow.

import assert from "node:assert/strict";
import { test } from "node:test";
import { memoryStorage } from "../dist/storage.js";
import { createWorld } from "./model/app.js";

const untilAborted = ({ signal }) => new Promise((resolve) => signal.addEventListener("abort", resolve));

test("a reload that hangs is repeated, and a slow one succeeds in the end", async () => {
  const { simulation, start } = createWorld();
  const storage = memoryStorage();
  const signals = [];
  const onGap = ({ signal }) =>
    new Promise((resolve) => signals.push(signal) > 1 && simulation.after(300_000, resolve));
  start({ storage, onGap });
  await simulation.run(900_000);
  assert.deepEqual(
    signals.map(({ aborted }) => aborted),
    [true, true, false],
  );
  assert.notEqual(await storage.getEpoch("u1"), undefined);
});

test("reloads that fail at once do not lengthen the time for one that hangs", async () => {
  const { simulation, start } = createWorld();
  const calls = [];
  const onGap = (reload) => {
    if (calls.push(simulation.now) <= 6) throw new Error("the backend is down");
    return calls.length === 7 ? untilAborted(reload) : undefined;
  };
  start({ storage: memoryStorage(), onGap });
  await simulation.run(200_000);
  assert.equal(calls.length, 8);
  assert.ok(calls[7] - calls[6] >= 120_000, `${calls}`);
});

test("a reload that returns because of its signal does not count, at its limit or at close", async () => {
  const { simulation, start } = createWorld();
  const storage = memoryStorage();
  let ended = 0;
  const { client, errors } = start({ storage, onGap: (reload) => untilAborted(reload).then(() => ended++) });
  await simulation.run(130_000);
  await client.close();
  await simulation.run(1000);
  assert.deepEqual([ended, errors.length, await storage.getEpoch("u1")], [2, 1, undefined]);
});

test("credentials that take over a minute succeed at the second call", async () => {
  const { simulation, start } = createWorld();
  const login = { username: "u1", password: "0" };
  const { client } = start({
    credentials: () => new Promise((resolve) => simulation.after(65_000, () => resolve(login))),
  });
  await simulation.run(130_000);
  assert.equal(client.state, "connected");
});

test("pause aborts the wait for credentials, and reports no error", async () => {
  const { simulation, start } = createWorld();
  const signals = [];
  const { client, errors } = start({ credentials: ({ signal }) => new Promise(() => signals.push(signal)) });
  await simulation.run(1000);
  await client.pause();
  assert.deepEqual([signals.length, signals[0].aborted, errors], [1, true, []]);
});
