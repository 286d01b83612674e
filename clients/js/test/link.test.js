// The link on a simulated socket: its packets, and its response to a broker that misbehaves.

import assert from "node:assert/strict";
import { test } from "node:test";
import { Simulation } from "./model/simulation.js";
import { Wire } from "./model/wire.js";

const PAYLOAD = new Uint8Array(10);
const MESSAGE = { cmd: "publish", topic: "a", payload: "text", qos: 1, messageId: 7 };

async function connect(options) {
  const simulation = new Simulation(1);
  const wire = new Wire(simulation, options);
  await simulation.run(1000);
  return { simulation, wire, link: wire.link };
}

const BAD_INPUT = {
  "a Remaining Length of five bytes": [[0x30, 0x80, 0x80, 0x80, 0x80, 1], /malformed/],
  "the header of a packet that is too large": [[0x30, 0xff, 0xff, 0xff, 0x7f], /maxPacketSize/],
  "a topic that is longer than its packet": [[0x30, 3, 0, 9, 0x61], /malformed/],
  "an empty topic": [[0x30, 3, 0, 0, 0], /malformed/],
  "QoS 3": [[0x36, 6, 0, 1, 0x61, 0, 1, 0], /malformed/],
  "the Packet Identifier 0": [[0x32, 6, 0, 1, 0x61, 0, 0, 0], /malformed/],
  "an unknown property": [[0x30, 6, 0, 1, 0x61, 2, 0x7f, 0], /malformed/],
  "a packet that only a client sends": [[0xc0, 0], /malformed/],
  "a web page": [Buffer.from("HTTP/1.1 200 OK\r\n".repeat(10)), /malformed/],
  "a second CONNACK": [{ cmd: "connack", reasonCode: 0 }, /second CONNACK/],
  "a PUBACK for nothing": [{ cmd: "puback", messageId: 9 }, /fits no request/],
  "a SUBACK for a publish": [{ cmd: "suback", messageId: 1, granted: [0] }, /fits no request/],
};

for (const [name, [input, cause]] of Object.entries(BAD_INPUT)) {
  test(`the link ends at ${name}, and confirms nothing`, async () => {
    const { simulation, wire, link } = await connect();
    wire.confirms = false;
    const published = link.publish("a", PAYLOAD, false);
    wire.send(input);
    wire.send(MESSAGE);
    await simulation.run(100);
    assert.match(link.cause.message, cause);
    assert.deepEqual([await published, wire.deliveries], [undefined, []]);
  });
}

test("a message before CONNACK is not delivered", async () => {
  const { simulation, wire, link } = await connect({ connack: null });
  wire.send(MESSAGE);
  await simulation.run(100);
  assert.deepEqual([await link.accepted, wire.deliveries], [undefined, []]);
});

test("the link announces its largest packet, and takes exactly that size", async () => {
  const { simulation, wire, link } = await connect({ mqtt: { maxPacketSize: 100 } });
  assert.equal(wire.packets[0].properties.maximumPacketSize, 100);
  for (const length of [92, 93]) wire.send({ ...MESSAGE, payload: "x".repeat(length) });
  await simulation.run(100);
  assert.deepEqual([wire.deliveries.length, link.ended.aborted], [1, true]);
});

test("an attempt ends at its timeout, or 5 s after a check", async () => {
  const waiting = await connect({ connack: null });
  await waiting.simulation.run(60_000);
  const checked = await connect({ connack: null });
  checked.link.check();
  await checked.simulation.run(60_000);
  assert.deepEqual([waiting.wire.closedAt, checked.wire.closedAt], [20_000, 6000]);
});

test("the link pings at the broker's Keep Alive, and never without one", async () => {
  for (const [options, pings] of [
    [{}, 2],
    [{ connack: { properties: { serverKeepAlive: 10 } } }, 10],
    [{ keepAliveSecs: 0, pingSecs: 0 }, 0],
  ]) {
    const { simulation, wire, link } = await connect(options);
    await simulation.run(100_000);
    assert.deepEqual([wire.pingTimes.length, link.ended.aborted], [pings, false]);
  }
});

test("a link that waits for the app pauses its socket, pings, and is not cut", async () => {
  const { simulation, wire, link } = await connect();
  wire.readOns = [];
  for (const messageId of [1, 2]) wire.send({ ...MESSAGE, messageId });
  await simulation.run(100);
  wire.isDead = true;
  link.check();
  await simulation.run(300_000);
  assert.deepEqual([wire.deliveries.length, wire.isPaused, link.ended.aborted], [1, true, false]);
  const [readOn] = wire.readOns;
  wire.readOns = undefined;
  readOn();
  assert.deepEqual([wire.deliveries.length, wire.isPaused], [2, false]);
});

test("a socket that cannot pause is closed when too much is unread", async () => {
  const { simulation, wire, link } = await connect({ bytesPerMs: 1e9, mqtt: { maxPacketSize: 2 ** 21 } });
  wire.readOns = [];
  for (let count = 0; count < 40; count++) wire.send({ ...MESSAGE, qos: 0, payload: Buffer.alloc(2 ** 20) });
  await simulation.run(100);
  assert.match(link.cause.message, /too many messages/);
});

test("a slow commit, which also holds back later pings, does not end the link", async () => {
  const { simulation, wire, link } = await connect();
  wire.commitMs = 60_000;
  const published = link.publish("a", PAYLOAD, false);
  await simulation.run(61_000);
  assert.deepEqual([await published, link.ended.aborted], [0, false]);
});

test("a run of small messages has one ping, and a large or a later message has its own", async () => {
  const { simulation, wire, link } = await connect();
  for (const [bytes, gapMs] of [
    [10, 100],
    [10, 100],
    [5000, 1000],
    [10, 5000],
  ]) {
    await Promise.all([link.publish("a", new Uint8Array(bytes), false), simulation.run(gapMs)]);
  }
  const commands = wire.packets.slice(1).map(({ cmd }) => cmd);
  assert.equal(commands.join(" "), "pingreq publish publish pingreq publish pingreq publish");
});

test("a late confirmation within a run ends a dead link after 3 s, but not one that answers pings", async () => {
  for (const isDead of [true, false]) {
    const { simulation, wire, link } = await connect();
    await Promise.all([link.publish("a", PAYLOAD, false), simulation.run(100)]);
    Object.assign(wire, { isDead, confirms: false });
    void link.publish("a", PAYLOAD, false);
    await simulation.run(120_000);
    assert.equal(wire.closedAt && Math.floor(wire.closedAt / 10) * 10, isDead ? 1100 + 3000 : undefined);
  }
});

test("a short last piece that overtakes a ping leaves the next message the time for a piece", async () => {
  const { simulation, wire, link } = await connect({ bytesPerMs: 5 });
  for (let count = 0; count < 2; count++) wire.send({ ...MESSAGE, payload: Buffer.alloc(66_000) });
  await simulation.run(7000);
  link.check();
  await simulation.run(30_000);
  assert.deepEqual([wire.deliveries.length, link.ended.aborted], [2, false]);
});

test("a link that dies inside a packet gets the time for a piece, and one that dies after it does not", async () => {
  for (const [lastByte, expectedMs] of [
    [[], 10_000],
    [[0], 3000],
  ]) {
    const { simulation, wire, link } = await connect({ latencyMs: 0, bytesPerMs: Number.POSITIVE_INFINITY });
    wire.send([0x30, 4, 0, 1, 0x61]);
    await simulation.run(0);
    wire.send(lastByte);
    await simulation.run(0);
    wire.isDead = true;
    void link.publish("a", PAYLOAD, false);
    await simulation.run(60_000);
    assert.equal(wire.closedAt, 1000 + expectedMs);
  }
});

test("a dead link closes within the limit that its disconnect has", async () => {
  const { simulation, wire, link } = await connect();
  wire.isDead = true;
  link.disconnect(false, 200);
  await simulation.run(2000);
  assert.equal(wire.closedAt, 1200);
});

test("the response to an earlier ping does not end a check", async () => {
  const { simulation, wire, link } = await connect();
  void link.roundTrip();
  await simulation.run(30);
  link.check();
  await simulation.run(15);
  wire.isDead = true;
  await simulation.run(3100);
  assert.equal(link.ended.aborted, true);
});

test("a process that was suspended gets one more second to read the response", async () => {
  const { simulation, wire, link } = await connect();
  wire.isDead = true;
  wire.lateMs = 30_000;
  link.check();
  wire.lateMs = 0;
  await simulation.run(60_000);
  assert.equal(wire.closedAt, 1000 + 3000 + 30_000 + 1000);
});
