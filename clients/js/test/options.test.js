// The options that `connect` refuses, and the ones that replace JSON.

import assert from "node:assert/strict";
import { test } from "node:test";
import { createWorld } from "./model/app.js";
import { TOPICS, UNREADABLE } from "./model/broker.js";

test("each invalid option is named", () => {
  const invalid = {
    urls: [undefined, "ws://a", [], ["https://a"], ["a:1883"]],
    userid: [undefined, "", 7],
    filters: [undefined, "a", [""], ["a/#/b"], ["a+"]],
    clientId: ["", 7],
    outboxLimit: [0, Number.NaN],
    credentials: [undefined, { username: "u1", password: "0" }],
    onMessage: [undefined],
    onGap: [undefined],
  };
  for (const [name, values] of Object.entries(invalid)) {
    for (const value of values) {
      const expected = { name: "TypeError", message: new RegExp(`^\`${name}\` must [^;]+$`) };
      assert.throws(() => createWorld().start({ [name]: value }), expected, `${name}: ${value}`);
    }
  }
});

test("each invalid option of a connection is named", () => {
  const invalid = { keepalive: [-1, 0.5, 65_536], connectTimeout: [0, "soon"], maxPacketSize: [0, 2 ** 32] };
  for (const [name, values] of Object.entries(invalid)) {
    for (const value of values) {
      assert.throws(() => createWorld().start({ mqtt: { [name]: value } }), new RegExp(`\`mqtt.${name}\` must`));
    }
  }
});

test("a client that has not started uses neither its storage nor a callback", async () => {
  const { simulation, start } = createWorld();
  const storage = new Proxy({}, { get: (_, method) => assert.fail(`the client has used ${method}`) });
  const apps = [storage, undefined].map((storage) => start({ staysPaused: true, storage, onState: assert.fail }));
  await simulation.run(60_000);
  for (const { client, links, errors } of apps) assert.deepEqual([client.state, links, errors], ["paused", [], []]);
});

test("all invalid options are named together", () => {
  assert.throws(() => createWorld().start({ urls: [], userid: "" }), /`urls` must .+; `userid` must/);
});

test("Node.js needs a storage", () => {
  assert.throws(() => createWorld().start({ storage: undefined }), /there is no IndexedDB here/);
});

test("decode and encode replace JSON", async () => {
  const { simulation, broker, start } = createWorld();
  const received = [];
  const app = start({
    decode: (payload, topic) => `${topic}: ${new TextDecoder().decode(payload)}`,
    encode: ({ id }, topic) => new TextEncoder().encode(JSON.stringify({ id, topic })),
    onMessage: (message) => received.push(message),
  });
  void app.send(TOPICS.allowed, { id: "0" });
  await simulation.run(1000);
  broker.say(false);
  await simulation.run(1000);
  assert.deepEqual(received, [`chat/u1/inbox: ${UNREADABLE}`]);
  assert.deepEqual(broker.accepted, [{ id: "0", topic: TOPICS.allowed }]);
});
