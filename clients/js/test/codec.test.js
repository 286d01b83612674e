// The encoder and the decoder against mqtt-packet, with generated packets and split frames.

import assert from "node:assert/strict";
import { test } from "node:test";
import { decode } from "../dist/mqtt/decode.js";
import * as encode from "../dist/mqtt/encode.js";
import { Frames } from "../dist/mqtt/frames.js";
import { publishSize } from "../dist/packets.js";
import { generate, parse } from "./model/packets.js";
import { Simulation } from "./model/simulation.js";

const ROUNDS = 300;
/** Around each length at which the Remaining Length takes another byte. */
const SIZES = [0, 1, 110, 127, 128, 16_360, 16_384, 70_000];

function generator(seed) {
  const simulation = new Simulation(seed);
  const pick = (choices) => simulation.pick(choices);
  const below = (limit) => Math.floor(simulation.random() * limit);
  return {
    pick,
    below,
    packetId: () => pick([1, 255, 256, 65_535, 1 + below(65_535)]),
    text: () => Array.from({ length: 1 + below(20) }, () => pick(["a", "/", "ü", "€", "👋"])).join(""),
    bytes: () => new Uint8Array(pick(SIZES) + below(20)).map(() => below(256)),
    /** Each property is there or not. */
    some: (properties) => Object.fromEntries(Object.entries(properties).filter(() => pick([true, false]))),
  };
}

/** Each gives a packet for mqtt-packet, and what the decoder must make of it. */
const INCOMING = [
  ({ pick, below, text, some }) => {
    const [reasonCode, maximumPacketSize, serverKeepAlive] = [pick([0, 0x86]), 1 + below(2 ** 32 - 1), below(65_536)];
    const others = some({ assignedClientIdentifier: text(), retainAvailable: true, userProperties: { a: text() } });
    const packet = { cmd: "connack", reasonCode, properties: { ...others, maximumPacketSize, serverKeepAlive } };
    packet.sessionPresent = pick([true, false]);
    return [
      packet,
      { type: 2, reasonCode, isSessionPresent: packet.sessionPresent },
      { 39: maximumPacketSize, 19: serverKeepAlive },
    ];
  },
  ({ pick, below, text, bytes, packetId, some }) => {
    const [qos, topic, payload, subscriptionIdentifier] = [
      below(3),
      text(),
      bytes(),
      1 + below(2 ** pick([7, 14, 27])),
    ];
    const messageId = qos === 0 ? 0 : packetId();
    const properties = some({
      payloadFormatIndicator: true,
      messageExpiryInterval: below(2 ** 32),
      responseTopic: text(),
      correlationData: Buffer.from([0xff, 0]),
      contentType: text(),
      userProperties: { a: [text(), text()] },
    });
    const flags = { qos, retain: pick([true, false]), dup: qos > 0 && pick([true, false]) };
    const packet = { cmd: "publish", ...flags, topic, messageId, payload: Buffer.from(payload) };
    packet.properties = { ...properties, subscriptionIdentifier };
    return [packet, { type: 3, qos, topic, packetId: messageId, payload }, { 11: subscriptionIdentifier }];
  },
  ({ pick, text, packetId, some }) => {
    const [messageId, reasonCode] = [packetId(), pick([0, 0x10, 0x87])];
    const packet = { cmd: "puback", messageId, reasonCode, properties: some({ reasonString: text() }) };
    return [packet, { type: 4, packetId: messageId, reasonCodes: [reasonCode] }];
  },
  ({ pick, packetId }) => {
    const messageId = packetId();
    return [
      { cmd: "pubrel", messageId, reasonCode: pick([0, 0x92]) },
      { type: 6, packetId: messageId },
    ];
  },
  ({ pick, below, text, packetId, some }) => {
    const [cmd, type] = pick([
      ["suback", 9],
      ["unsuback", 11],
    ]);
    const [messageId, granted] = [packetId(), Array.from({ length: 1 + below(200) }, () => pick([0, 0x80, 0x87]))];
    const packet = { cmd, messageId, granted, properties: some({ reasonString: text() }) };
    return [packet, { type, packetId: messageId, reasonCodes: granted }];
  },
  () => [{ cmd: "pingresp" }, { type: 13 }],
  ({ pick, text, some }) => {
    const reasonCode = pick([0, 0x8e]);
    const properties = some({ reasonString: text(), serverReference: text() });
    return [
      { cmd: "disconnect", reasonCode, properties },
      { type: 14, reasonCode },
    ];
  },
];

function assertHas(actual, expected) {
  for (const [name, value] of Object.entries(expected)) assert.deepEqual(actual[name], value, name);
}

test("the decoder reads what mqtt-packet writes, wherever the stream is split", () => {
  const random = generator(1);
  const cases = Array.from({ length: 3 * ROUNDS }, () => random.pick(INCOMING)(random));
  const stream = Buffer.concat(cases.map(([packet]) => generate(packet)));
  const frames = new Frames(100_000);
  const packets = [];
  for (let offset = 0; offset < stream.length; ) {
    const length = 1 + random.below(random.pick([1, 1, 3, 10, 100, 1000, 5000]));
    frames.push(stream.subarray(offset, offset + length));
    offset += length;
    for (let frame = frames.next(); frame; frame = frames.next()) packets.push(decode(frame));
  }
  assert.equal(packets.length, cases.length);
  for (const [index, [, fields, properties = {}]] of cases.entries()) {
    assertHas(packets[index], fields);
    assertHas(Object.fromEntries(packets[index].properties ?? []), properties);
  }
});

test("mqtt-packet reads what the encoder writes", () => {
  const { pick, below, packetId, text, bytes } = generator(2);
  for (let round = 0; round < ROUNDS; round++) {
    const [messageId, topic, payload, dup, number] = [packetId(), text(), bytes(), pick([true, false]), below(2 ** 28)];
    const published = encode.publish(messageId, topic, payload, dup);
    assertHas(parse(published), { cmd: "publish", qos: 1, retain: false, dup, messageId, topic });
    assert.deepEqual(new Uint8Array(parse(published).payload), payload);
    assert.equal(published.length, publishSize(topic, payload, 0));
    const transient = parse(encode.publishTransient(topic, payload, 5));
    assertHas(transient, { qos: 0, topic, payload: Buffer.from(payload), properties: { messageExpiryInterval: 5 } });

    const filters = [text(), text()];
    assertHas(parse(encode.subscribe(messageId, filters, number + 1)), {
      messageId,
      subscriptions: filters.map((topic) => ({ topic, qos: 1, nl: false, rap: false, rh: 0 })),
      properties: { subscriptionIdentifier: number + 1 },
    });
    assertHas(parse(encode.unsubscribe(messageId, topic)), { messageId, unsubscriptions: [topic] });
    for (const [cmd, type] of Object.entries({ puback: 4, pubrec: 5, pubcomp: 7 })) {
      assertHas(parse(encode.acknowledgement(type, messageId)), { cmd, messageId, reasonCode: 0 });
    }

    const login = { clientId: text(), username: text() };
    const limits = { keepAliveSecs: messageId, sessionSecs: number, receiveMaximum: 100, maxPacketSize: 2 ** 31 };
    assertHas(parse(encode.connect({ ...login, password: topic, ...limits })), {
      ...login,
      password: Buffer.from(topic),
      clean: false,
      keepalive: messageId,
      properties: { sessionExpiryInterval: number, receiveMaximum: 100, maximumPacketSize: 2 ** 31 },
    });
  }
  assertHas(parse(encode.ping()), { cmd: "pingreq" });
  assertHas(parse(encode.disconnect(false)), { cmd: "disconnect", properties: undefined });
  assertHas(parse(encode.disconnect(true)), { reasonCode: 0, properties: { sessionExpiryInterval: 0 } });
});

test("a damaged packet is decoded or refused, and causes no other error", () => {
  const random = generator(3);
  let refusals = 0;
  for (let round = 0; round < 3 * ROUNDS; round++) {
    const bytes = generate(random.pick(INCOMING)(random)[0]);
    bytes[random.below(Math.min(bytes.length, 40))] = random.below(256);
    const frames = new Frames(100_000);
    frames.push(bytes);
    try {
      for (let frame = frames.next(); frame; frame = frames.next()) decode(frame);
    } catch (error) {
      assert.match(error.message, /^the broker sent a /);
      refusals += 1;
    }
  }
  assert.ok(refusals > ROUNDS / 2, `${refusals} refusals`);
});
