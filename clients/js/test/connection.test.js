// Attempts to connect, takeovers, and the end of a client.

import assert from "node:assert/strict";
import { test } from "node:test";
import { memoryStorage } from "../dist/storage.js";
import { createWorld } from "./model/app.js";
import { EPOCH_TOPIC, INBOX, TOPICS } from "./model/broker.js";

/** After this time, the client no longer expects a late CONNECT. */
const LATE_MS = 700_000;

const credentials = () => ({ username: "u1", password: "0" });
const delaysOf = ({ links }) => links.slice(1).map((link, index) => link.openedAt - links[index].endedAt);

test("the delay between attempts grows to its limit, and differs between devices", async () => {
  const { simulation, broker, start } = createWorld();
  broker.outage = 0x80;
  const apps = Array.from({ length: 20 }, (_, number) => start({ clientId: `phone ${number}`, credentials }));
  await simulation.run(120_000);
  for (const [attempt, longest] of [500, 1000, 2000, 4000, 8000, 15_000, 15_000, 15_000].entries()) {
    const delays = apps.map((app) => delaysOf(app)[attempt]).sort((first, second) => first - second);
    assert.ok(delays[0] >= longest / 2 && delays.at(-1) <= longest, `attempt ${attempt}: ${delays}`);
    assert.ok(delays.at(-1) - delays[0] > longest / 4, `attempt ${attempt}: ${delays}`);
  }
  const firstUrls = new Set(apps.map(({ links }) => links[0].request.url));
  assert.equal(firstUrls.size, 2);
  assert.notEqual(apps[0].links[0].request.url, apps[0].links[1].request.url);
});

test("only a link that has lasted resets the delay", async () => {
  const { simulation, broker, start } = createWorld();
  broker.outage = 0x80;
  const app = start({ credentials });
  await simulation.run(60_000);
  broker.outage = undefined;
  app.client.resume();
  await simulation.run(1000);
  assert.equal(app.client.state, "connected");
  for (const cutsAfterMs of [0, 30_000]) {
    await simulation.run(cutsAfterMs);
    app.links.at(-1).cut();
  }
  await simulation.run(1000);
  const [afterBrief, afterLasting] = delaysOf(app).slice(-2);
  assert.ok(afterBrief >= 7500 && afterLasting <= 500, `${afterBrief} and ${afterLasting}`);
});

test("after a takeover, the client stays away until resume", async () => {
  const { simulation, start } = createWorld();
  const first = start();
  await simulation.run(1000);
  const second = start();
  await simulation.run(LATE_MS);
  assert.deepEqual([first.client.state, second.client.state], ["taken-over", "connected"]);
  first.client.resume();
  await simulation.run(1000);
  assert.deepEqual([first.client.state, second.client.state], ["connected", "taken-over"]);
});

test("a late CONNECT of its own does not stop the client, but a takeover after it does", async () => {
  const { simulation, broker, start } = createWorld();
  const app = start();
  await simulation.run(LATE_MS);
  broker.stalled = [];
  app.links[0].cut();
  await simulation.run(1000);
  const [late] = broker.stalled;
  broker.stalled = undefined;
  await simulation.run(30_000);
  broker.connect(late);
  await simulation.run(5000);
  assert.equal(app.links[2].endCode, 0x8e);
  assert.equal(app.client.state, "connected");

  start();
  await simulation.run(5000);
  assert.equal(app.client.state, "taken-over");
});

test("a late CONNECT of an app that was killed does not stop the next one", async () => {
  const { simulation, broker, start } = createWorld();
  broker.stalled = [];
  const killed = start();
  await simulation.run(1000);
  killed.kill();
  const [late] = broker.stalled;
  broker.stalled = undefined;
  const app = start();
  await simulation.run(1000);
  broker.connect(late);
  await simulation.run(5000);
  assert.equal(app.links[0].endCode, 0x8e);
  assert.equal(app.client.state, "connected");
});

test("an old attempt without a response excuses no takeover", async () => {
  const { simulation, broker, start } = createWorld();
  broker.stalled = [];
  const app = start();
  await simulation.run(1000);
  broker.stalled = undefined;
  await simulation.run(LATE_MS);
  start();
  await simulation.run(5000);
  assert.equal(app.client.state, "taken-over");
});

test("a forbidden filter is reported, and the others work", async () => {
  const { simulation, broker, start } = createWorld();
  const app = start({ filters: [TOPICS.forbidden, INBOX] });
  await simulation.run(1000);
  broker.say();
  await simulation.run(60_000);
  assert.deepEqual([...app.inbox.seen], [0]);
  assert.deepEqual(
    app.errors.map(({ code, reasonCode }) => [code, reasonCode]),
    [["subscription", 0x87]],
  );
});

test("close ends a tab's session, and keeps a phone's", async () => {
  const { simulation, broker, start } = createWorld();
  const apps = [start(), start({ clientId: undefined })];
  await simulation.run(1000);
  await Promise.all([...apps.map(({ client }) => client.close()), simulation.run(2000)]);
  for (const { client } of apps) client.resume();
  await simulation.run(1000);
  assert.deepEqual([...broker.sessions.keys()], ["phone"]);
  await assert.rejects(apps[0].client.send(TOPICS.allowed, {}), { code: "closed" });
});

test("no reload starts after close", async () => {
  const { simulation, start } = createWorld();
  const reads = [];
  const storage = { ...memoryStorage(), getEpoch: () => new Promise((resolve) => reads.push(resolve)) };
  let reloads = 0;
  const { client } = start({ storage, onGap: () => reloads++ });
  await simulation.run(1000);
  await client.close();
  reads[0](undefined);
  await simulation.run(1000);
  assert.equal(reloads, 0);
});

test("the link stops reading while 1,000 messages wait for the handler", async () => {
  const { simulation, start } = createWorld();
  const handlers = [];
  const app = start({ onMessage: () => new Promise((resolve) => handlers.push(resolve)) });
  await simulation.run(1000);
  let read = 0;
  app.noteDelivery = () => read++;
  for (let count = 0; count < 2000; count++) app.links[0].deliver(INBOX, "{}");
  await simulation.run(1000);
  assert.equal(read, 1001);
  handlers[0]();
  await simulation.run(1000);
  assert.equal(read, 1002);
});

test("an attempt that has not reached a node excuses no takeover", async () => {
  const { simulation, broker, start } = createWorld();
  const app = start();
  await simulation.run(LATE_MS);
  broker.stalled = [];
  app.links[0].cut();
  await simulation.run(1000);
  app.links[1].wasOpened = false;
  broker.stalled = undefined;
  await simulation.run(30_000);
  start();
  await simulation.run(5000);
  assert.deepEqual([app.client.state, app.links.length], ["taken-over", 3]);
});

test("the Keep Alive doubles while links time out at once, and returns after one that has lasted", async () => {
  const { simulation, start } = createWorld();
  const app = start();
  for (const periods of [1.5, 1.5, 1.5, 1.5, 10]) {
    await simulation.run(1000);
    await simulation.run(app.links.at(-1).request.keepAliveSecs * periods * 1000);
    app.links.at(-1).awaitsPingResponse = true;
    app.links.at(-1).cut();
  }
  await simulation.run(1000);
  assert.deepEqual(
    app.links.map(({ request }) => request.keepAliveSecs),
    [45, 90, 180, 360, 360, 45],
  );
  assert.ok(app.links.every(({ request }) => request.pingSecs === 45));
});

test("a link that is cut while its pings have responses leaves the Keep Alive as it is", async () => {
  const { simulation, start } = createWorld();
  const app = start();
  await simulation.run(50_000);
  app.links[0].cut();
  await simulation.run(2000);
  assert.equal(app.links[1].request.keepAliveSecs, 45);
});

test("resume checks a link that counts as connected", async () => {
  const { simulation, start } = createWorld();
  const { client, links } = start();
  await simulation.run(1000);
  client.resume();
  assert.deepEqual([links.length, links[0].checks], [1, 1]);
});

test("close waits for a running handler, but for at most 2 s", async () => {
  for (const [handlerMs, expectedMs] of [
    [1500, 500],
    [60_000, 2000],
  ]) {
    const { simulation, broker, start } = createWorld();
    let calls = 0;
    const onMessage = () => new Promise((resolve) => ++calls && simulation.at(10_000 + handlerMs, resolve));
    const { client } = start({ storage: memoryStorage(), onMessage });
    await simulation.run(10_000);
    broker.say();
    broker.say();
    await simulation.run(1000);
    const [closedAt] = await Promise.all([client.close().then(() => simulation.now), simulation.run(100_000)]);
    assert.deepEqual([closedAt - 11_000, calls], [expectedMs, 1]);
  }
});

test("changes of the filters wait for a link, keep their order, and outlast the session", async () => {
  const { simulation, broker, start } = createWorld();
  const { client, links } = start({ filters: [INBOX, "old"] });
  const changes = [client.unsubscribe("old"), client.subscribe("a"), client.subscribe("b"), client.unsubscribe("a")];
  await Promise.all([...changes, simulation.run(2000)]);
  const filters = () => [...broker.sessions.get("phone").filters].sort();
  assert.deepEqual(filters(), ["$session/epoch", "b", INBOX]);
  broker.sessions.clear();
  links[0].cut();
  await simulation.run(5000);
  assert.deepEqual(filters(), ["$session/epoch", "b", INBOX]);
});

test("the first reload follows the filters that were added before and during the attempt", async () => {
  const { simulation, broker, start } = createWorld();
  broker.latencyMs = 100;
  const reloads = [];
  const onGap = () => reloads.push(broker.sessions.get("phone").filters.size);
  const { client } = start({ storage: memoryStorage(), onGap });
  for (let room = 0; room < 250; room++) void client.subscribe(`chat/u1/${room}`);
  // The first SUBSCRIBE is under way by then.
  await simulation.run(350);
  for (let room = 250; room < 280; room++) void client.subscribe(`chat/u1/${room}`);
  await simulation.run(1500);
  assert.deepEqual(reloads, [280 + [INBOX, EPOCH_TOPIC].length]);
});

test("decode gets bytes whose toString works as that of a Buffer", async () => {
  const { simulation, start } = createWorld();
  const payloads = [];
  const { links } = start({ decode: (payload) => payload, onMessage: (payload) => payloads.push(payload) });
  await simulation.run(1000);
  links[0].deliver(INBOX, "grüße 👋");
  await simulation.run(1000);
  const [payload] = payloads;
  assert.ok(payload instanceof Uint8Array);
  assert.deepEqual([payload.toString(), payload.subarray(2).toString("utf-8")], ["grüße 👋", "üße 👋"]);
  for (const words of [["utf8", 2], ["utf8", 0, 2], ["base64"], ["hex", 1, 3], ["latin1"]]) {
    assert.equal(payload.toString(...words), Buffer.from(payload).toString(...words));
  }
  assert.throws(() => payload.toString("utf16le"), /lacks the encoding/);
});

test("a change of the filters rejects if it is invalid or forbidden, and at close", async () => {
  const { simulation, start } = createWorld();
  const { client, errors } = start();
  for (const filter of ["a/#/b", "$session/epoch", 7])
    await assert.rejects(client.subscribe(filter), { code: "invalid" });
  const forbidden = client.subscribe(TOPICS.forbidden);
  await simulation.run(1000);
  await assert.rejects(forbidden, { code: "subscription", reasonCode: 0x87 });
  assert.equal(errors.length, 4);
  const unconfirmed = client.subscribe("a");
  void client.close();
  await assert.rejects(unconfirmed, { code: "closed" });
});
