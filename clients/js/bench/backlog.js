// Reads a backlog with this client and with bare MQTT.js in turns, and prints the median rates.
// Usage: CIQADAMQ_BIN=FILE node backlog.js [ROUNDS]

import assert from "node:assert/strict";
import fs from "node:fs";
import mqtt from "mqtt";
import { connect, memoryStorage } from "../dist/node.js";
import { startBroker } from "./broker.js";

const BACKLOG = 10_000;
const ROUNDS = Number(process.argv[2] ?? 9);
const BASELINE = "MQTT.js, 100";
const broker = await startBroker();
const { url, login } = broker;

/** Each starts to read the session, and returns a function that disconnects. */
const READERS = {
  "ciqadamq-client": (clientId, onMessage) => {
    const callbacks = { credentials: () => login, onMessage, onGap() {} };
    const filters = [topicOf(clientId)];
    const client = connect({ urls: [url], userid: "u1", filters, clientId, storage: memoryStorage(), ...callbacks });
    return () => client.close();
  },
  [BASELINE]: (clientId, handle) => readBare(clientId, handle, { receiveMaximum: 100 }),
  "MQTT.js, default": (clientId, handle) => readBare(clientId, handle, {}),
};

const file = fs.openSync(`${broker.dir}/stored`, "a");
const HANDLERS = {
  nothing: async () => {},
  "appends to a file": async (message) => fs.writeSync(file, `${JSON.stringify(message)}\n`),
};

const topicOf = (clientId) => `chat/u1/${clientId}`;
const median = (values) => values.toSorted((first, second) => first - second)[Math.floor(values.length / 2)];

function sessionOptions(clientId, properties) {
  const session = { clientId, clean: false, properties: { sessionExpiryInterval: 600, ...properties } };
  return { ...login, ...session, protocolVersion: 5 };
}

function readBare(clientId, handle, properties) {
  const client = mqtt.connect(url, sessionOptions(clientId, properties));
  client.handleMessage = async ({ payload }, done) => {
    await handle(JSON.parse(payload));
    done();
  };
  return () => client.endAsync();
}

async function queueBacklog(clientId) {
  const subscriber = await mqtt.connectAsync(url, sessionOptions(clientId));
  await subscriber.subscribeAsync(topicOf(clientId), { qos: 1 });
  await subscriber.endAsync();
  const publisher = await mqtt.connectAsync(url, { ...login, protocolVersion: 5 });
  const publish = (_, id) =>
    publisher.publishAsync(topicOf(clientId), JSON.stringify({ id, text: "x".repeat(80) }), { qos: 1 });
  await Promise.all(Array.from({ length: BACKLOG }, publish));
  await publisher.endAsync();
}

/** Measures from the start of the connection until the last message is stored. The CPU time is the reader's own. */
async function measure(clientId, read, handle) {
  await queueBacklog(clientId);
  const startedAt = performance.now();
  const cpuAtStart = process.cpuUsage();
  let count = 0;
  let disconnect;
  await new Promise((resolve, reject) => {
    disconnect = read(clientId, async (message) => {
      if (message.id !== count) reject(new Error(`got message ${message.id} instead of ${count}`));
      await handle(message);
      if (++count === BACKLOG) resolve();
    });
  });
  const secs = (performance.now() - startedAt) / 1000;
  const { user, system } = process.cpuUsage(cpuAtStart);
  await disconnect();
  return { rate: BACKLOG / secs, cpuMicros: (user + system) / BACKLOG };
}

assert.ok(ROUNDS >= 1, "ROUNDS must be a number");
const names = Object.keys(READERS);
const rows = [];
let sessions = 0;
for (const [handler, handle] of Object.entries(HANDLERS)) {
  const rounds = [];
  // The first round only warms the code up. Each round starts with another reader.
  for (let round = 0; round <= ROUNDS; round++) {
    const results = {};
    for (let turn = round; turn < round + names.length; turn++) {
      const name = names[turn % names.length];
      results[name] = await measure(`session-${sessions++}`, READERS[name], handle);
    }
    if (round > 0) rounds.push(results);
  }
  for (const reader of names) {
    const medianOf = (figure) => median(rounds.map((results) => figure(results[reader], results[BASELINE])));
    rows.push({
      handler,
      reader,
      "messages a second": Math.round(medianOf(({ rate }) => rate)),
      ratio: Number(medianOf(({ rate }, baseline) => rate / baseline.rate).toFixed(2)),
      "CPU µs each": Math.round(medianOf(({ cpuMicros }) => cpuMicros)),
    });
  }
}
console.table(rows);
