// The link's deadlines on random networks. A dead link must be cut soon, a good one never, and a slow one must
// carry its message after a few cuts.

import assert from "node:assert/strict";
import { test } from "node:test";
import { KeepAlive } from "../dist/keep-alive.js";
import { Simulation } from "./model/simulation.js";
import { Wire } from "./model/wire.js";

const FIRST_SEED = Number(process.env.SEED ?? 1);
const SEEDS = Number(process.env.SEEDS ?? (process.env.SEED ? 1 : 40));
/** The speed that the deadline expects. */
const BYTES_PER_MS = 4;
const SILENCE_MS = 67_500;

const messageOf = (bytes) => ({ cmd: "publish", topic: "a", qos: 0, payload: Buffer.alloc(bytes) });
const between = (simulation, least, most) => Math.round(least + simulation.random() * (most - least));

for (let seed = FIRST_SEED; seed < FIRST_SEED + SEEDS; seed++) {
  test(`a good link lasts until it dies, and is then cut in time, with SEED=${seed}`, () => liveAndDie(seed));
  test(`a large message passes a slow link after a few cuts, with SEED=${seed}`, () => crawl(seed));
  test(`pictures pass a slow link without a cut, with SEED=${seed}`, () => sharePictures(seed));
  test(`a link that dies during an upload is cut within the Keep Alive, with SEED=${seed}`, () => dieInUpload(seed));
  test(`a quiet link restores the short times after a cut, with SEED=${seed}`, () => restAfterCut(seed));
}

async function liveAndDie(seed) {
  const simulation = new Simulation(seed);
  const network = { latencyMs: between(simulation, 1, 400), bytesPerMs: between(simulation, 16, 200) };
  const wire = new Wire(simulation, network);
  const { link } = wire;
  await simulation.run(2000);
  const steps = [
    () => link.publish("a", new Uint8Array(simulation.pick([10, 10, 5000, 200_000])), false),
    () => link.publishTransient("a", new Uint8Array(simulation.pick([10, 50_000]))),
    () => link.subscribe(["a"]),
    () => link.check(),
    () => wire.send(messageOf(between(simulation, 1, 2000))),
    () => Object.assign(wire, { confirms: simulation.random() < 0.9 }),
  ];
  for (let count = 0; count < 40; count++) {
    void simulation.pick(steps)();
    await simulation.run(simulation.random() * simulation.pick([0, 100, 3000, 60_000]));
  }
  await simulation.run(300_000);
  assert.equal(wire.closedAt, undefined, "a good link was cut");

  wire.isDead = true;
  const diedAt = simulation.now;
  const bytes = simulation.pick([10, 100_000]);
  const [notice, limitMs] = simulation.pick([
    [() => link.publish("a", new Uint8Array(bytes), false), 3000],
    [() => link.check(), 3000],
    [() => {}, SILENCE_MS],
  ]);
  void notice();
  await simulation.run(100_000);
  assert.ok(wire.closedAt - diedAt <= limitMs + 1, `cut after ${wire.closedAt - diedAt} ms instead of ${limitMs}`);
}

/** From 32 kbit/s, at which a piece takes 8 s. The user sends texts while two pictures arrive, and then sends one. */
async function sharePictures(seed) {
  const simulation = new Simulation(seed);
  const network = { latencyMs: between(simulation, 20, 400), bytesPerMs: between(simulation, 4, 20) };
  const wire = new Wire(simulation, network);
  const { link } = wire;
  await simulation.run(2000);
  const picture = messageOf(between(simulation, 40_000, 100_000));
  wire.send(picture);
  wire.send(picture);
  const codes = [link.subscribe(["a"]).then((granted) => granted?.[0])];
  // The first piece has arrived after this time.
  await simulation.run(33_000 / network.bytesPerMs + network.latencyMs);
  link.check();
  codes.push(link.publish("a", new Uint8Array(10), false));
  await simulation.run(60_000);
  codes.push(link.publish("a", new Uint8Array(200_000), false));
  await simulation.run(1000);
  // Neither may expect its response before the upload has ended.
  link.check();
  codes.push(link.subscribe(["a"]).then((granted) => granted?.[0]));
  await simulation.run(60_000);
  assert.deepEqual([wire.closedAt, wire.deliveries.length], [undefined, 2]);
  assert.deepEqual(await Promise.all(codes), [1, 0, 0, 1]);
}

async function dieInUpload(seed) {
  const simulation = new Simulation(seed);
  const wire = new Wire(simulation, { latencyMs: 50, bytesPerMs: BYTES_PER_MS });
  await simulation.run(2000);
  const bytes = simulation.pick([8000, 50_000, 200_000, 900_000]);
  void wire.link.publish("a", new Uint8Array(bytes), false);
  const sentAt = simulation.now;
  await simulation.run(500);
  wire.isDead = true;
  if (simulation.random() < 0.5) wire.link.check();
  await simulation.run(100_000);
  const limitMs = Math.min(bytes / BYTES_PER_MS + 12_000, SILENCE_MS) + 500;
  assert.ok(wire.closedAt - sentAt <= limitMs, `cut after ${wire.closedAt - sentAt} ms instead of ${limitMs}`);
}

async function restAfterCut(seed) {
  const simulation = new Simulation(seed);
  const patience = { factor: simulation.pick([2, 4, 64]) };
  const wire = new Wire(simulation, { latencyMs: between(simulation, 1, 400), patience });
  await simulation.run(5000);
  assert.deepEqual([patience.factor, wire.closedAt], [1, undefined]);
}

/** Each link begins with the same message, as after a real cut. */
async function crawl(seed) {
  const simulation = new Simulation(seed);
  const network = { latencyMs: between(simulation, 20, 1500), bytesPerMs: between(simulation, 3, 50) };
  const bytes = between(simulation, 50_000, 1_000_000);
  const isUpload = simulation.pick([true, false]);
  const patience = { factor: 1 };
  const keepAlive = new KeepAlive();
  const transferMs = bytes / network.bytesPerMs;
  let wire;
  let isDone = false;
  while (!isDone) {
    assert.ok(simulation.now < 3 * transferMs + 60_000, `${bytes} bytes have not passed ${JSON.stringify(network)}`);
    wire = new Wire(simulation, { ...network, patience, keepAliveSecs: keepAlive.secs });
    await simulation.run(3 * network.latencyMs + 100);
    const acceptedAt = simulation.now;
    if (!isUpload) wire.send(messageOf(bytes));
    let outcome;
    void wire.link.publish("a", new Uint8Array(isUpload ? bytes : 10), false).then((code) => {
      outcome = { code };
    });
    while (!outcome) await simulation.run(1000);
    isDone = outcome.code === 0;
    if (!isDone) keepAlive.noteLoss(wire.closedAt - acceptedAt, wire.link.awaitsPingResponse);
  }

  // The next quick response restores the short deadline.
  const next = new Wire(simulation, { patience });
  await simulation.run(1000);
  await Promise.all([next.link.publish("a", new Uint8Array(10), false), simulation.run(1000)]);
  assert.equal(patience.factor, 1);
}
