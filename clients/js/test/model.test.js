// A phone and the tabs of a browser chat under random faults. The callbacks in model/app.js check each step, and this
// file checks the outcome.

import assert from "node:assert/strict";
import { test } from "node:test";
import { createWorld, Disk } from "./model/app.js";
import { SOMETIMES_HEARD, TOPICS } from "./model/broker.js";

const STEPS = 300;
const TABS = 3;
/** Longer than a hanging request for credentials, and than the longest delay after it. */
const RECOVERY_MS = 180_000;
const FIRST_SEED = Number(process.env.SEED ?? 1);
const SEEDS = Number(process.env.SEEDS ?? (process.env.SEED ? 1 : 40));

for (let seed = FIRST_SEED; seed < FIRST_SEED + SEEDS; seed++) {
  test(`nothing is lost or reordered under faults, with SEED=${seed}`, () => chat(seed));
}

async function chat(seed) {
  const { simulation, broker, start } = createWorld(seed);
  const phone = new Disk();
  const browser = new Disk();
  const startOn = (disk) => start({ clientId: disk === phone ? "phone" : undefined, outboxLimit: 20 }, disk);
  const apps = [phone, ...Array(TABS).fill(browser)].map(startOn);
  const refusable = new Set();
  const sometimesHeard = new Set();
  let sends = 0;

  function send(app, topic, extra) {
    const id = `text ${sends++}`;
    if (topic === SOMETIMES_HEARD) sometimesHeard.add(id);
    else if (topic !== TOPICS.allowed || extra) refusable.add(id);
    void app.send(topic, { id, ...extra });
  }

  function restart(app) {
    app.kill();
    apps[apps.indexOf(app)] = startOn(app.disk);
  }

  /** Each step with its weight. */
  const steps = [
    [10, (app) => send(app, TOPICS.allowed)],
    [1, (app) => send(app, simulation.pick([TOPICS.dropped, TOPICS.forbidden, TOPICS.malformed]))],
    [1, (app) => send(app, TOPICS.allowed, { padding: "x".repeat(broker.maxPacketSize) })],
    [2, (app) => send(app, SOMETIMES_HEARD)],
    [1, () => Object.assign(broker, { hasSubscriber: !broker.hasSubscriber })],
    [1, (app) => app.resolved.length > 0 && void app.cancel(app.resolved.at(-1))],
    [10, () => broker.say()],
    [1, () => broker.say(false)],
    [2, restart],
    [3, (app) => app.links.at(-1)?.cut()],
    [1, (app) => app.client.pause()],
    [4, (app) => app.client.resume()],
    [1, () => broker.sessions.size > 0 && broker.purge(simulation.pick([...broker.sessions.values()]))],
    [1, () => Object.assign(broker, { password: String(simulation.now) })],
    [2, () => Object.assign(broker, { outage: simulation.pick([0x80, 0x97, undefined, undefined, undefined]) })],
    [1, () => Object.assign(simulation, { failureRate: simulation.pick([0, 0.1, 0.3]) })],
  ].flatMap(([weight, step]) => Array(weight).fill(step));

  for (let count = 0; count < STEPS; count++) {
    simulation.pick(steps)(simulation.pick(apps));
    await simulation.run(simulation.random() * simulation.pick([0, 30, 300, 3000]));
  }

  simulation.failureRate = 0;
  broker.outage = undefined;
  broker.hasSubscriber = true;
  for (const app of apps) app.client.resume();
  await simulation.run(RECOVERY_MS);
  for (const app of apps) checkApp(app, broker);
  for (const disk of [phone, browser]) await checkOutbox(disk, broker, refusable, sometimesHeard);
  assert.equal(broker.sessions.size, apps.length, "a closed tab has left its session");
}

function checkApp({ client, inbox, resolved, statuses, links }, broker) {
  assert.equal(client.state, "connected");
  assert.deepEqual(broker.sessions.get(links.at(-1).request.clientId).queue, []);
  assert.equal(inbox.numbers.size, broker.historyLength, "the app lacks messages");
  const open = [...resolved, ...statuses.keys()].filter((id) => (statuses.get(id) ?? "pending") === "pending");
  assert.deepEqual(open, [], "the app has seen no outcome of these");
}

async function checkOutbox(disk, broker, refusable, sometimesHeard) {
  const { storage, appended, rejected, cancelled, settled, unremoved } = disk;
  const accepted = [...new Set(broker.accepted.map(({ id }) => id))];
  assert.ok(appended.length > 0, "the run has sent nothing");
  for (const isSecondTopic of [false, true]) {
    const counts = (id) => sometimesHeard.has(id) === isSecondTopic && !cancelled.has(id);
    assert.deepEqual(
      accepted.filter((id) => counts(id) && (appended.includes(id) || rejected.has(id))),
      appended.filter((id) => counts(id) && !refusable.has(id) && !rejected.has(id)),
      "the broker must get each topic of the outbox in its order",
    );
  }
  const unreported = appended.filter((id) => !settled.has(id) && !cancelled.has(id));
  assert.deepEqual(unreported, []);
  const left = (await storage.read("u1", 0)).filter(({ position }) => !unremoved.has(position));
  assert.deepEqual(left, []);
}
