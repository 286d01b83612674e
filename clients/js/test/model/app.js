// One run of a simulated app, until it is killed. Its callbacks are slow and can fail, and they check each call.

import { Device } from "../../dist/device.js";
import { memoryStorage } from "../../dist/storage.js";
import { Broker, EPOCH_TOPIC, INBOX, SOMETIMES_HEARD, STRANGER, TOPICS, UNREADABLE } from "./broker.js";
import { SimulatedLink } from "./link.js";
import { Simulation } from "./simulation.js";

/** The epoch can change again during a reload of this length. */
const RELOAD_MS = 5000;

/** The data of a phone or a browser, which outlasts its apps. */
export class Disk {
  storage = memoryStorage();
  /** The ids that the outbox has had, in its order. */
  appended = [];
  /** The positions whose removal has failed. */
  unremoved = new Set();
  /** The ids of the `send` calls that have rejected. */
  rejected = new Set();
  /** The ids that an app has seen as sent or refused. */
  settled = new Set();
  /** The ids that an app has tried to cancel. */
  cancelled = new Set();
  /** The function that receives the notes for each tab. */
  listeners = new Set();
  /** A phone's received messages. Each tab has its own. */
  inbox = newInbox();
}

/** A simulation and its broker. `start` adds an app, which is a phone with a new disk by default. */
export function createWorld(seed = 1) {
  const simulation = new Simulation(seed);
  const broker = new Broker(simulation);
  const start = (options, disk = new Disk()) => new App(simulation, broker, disk, { clientId: "phone", ...options });
  return { simulation, broker, start };
}

function newInbox() {
  return { numbers: new Set(), seen: new Set(), highest: -1, reloadedEpoch: 0 };
}

class App {
  isAlive = true;
  /** The ids of the `send` calls that have resolved. */
  resolved = [];
  /** The latest status of each id. */
  statuses = new Map();
  errors = [];
  links = [];
  #simulation;
  #broker;
  #password;
  #running = new Set();
  #epoch = 0;
  #storedEpoch;
  #lastStored;
  #lastFailed;
  #unappended = [];

  constructor(simulation, broker, disk, overrides) {
    this.#simulation = simulation;
    this.#broker = broker;
    this.#password = broker.password;
    this.disk = disk;
    this.inbox = overrides.clientId ? disk.inbox : newInbox();
    const clock = {
      now: () => simulation.now,
      random: () => simulation.random(),
      after: (ms, action) => simulation.after(ms, () => this.isAlive && action()),
    };
    const options = {
      urls: ["ws://a", "ws://b"],
      userid: "u1",
      filters: [INBOX],
      storage: this.#storage(),
      credentials: (attempt) => this.#credentials(attempt),
      onMessage: (message) => this.#alone("onMessage", () => this.#onMessage(message)),
      onGap: () => this.#alone("onGap", () => this.#onGap()),
      onStatus: (outgoing) => this.#alone("onStatus", () => this.#onStatus(outgoing)),
      onError: (error) => this.errors.push(error),
      ...overrides,
    };
    this.client = new Device(options, clock, (request) => this.#open(request));
    if (!overrides.staysPaused) this.client.resume();
  }

  kill() {
    this.isAlive = false;
    this.links.at(-1)?.cut();
  }

  async send(topic, body) {
    this.#unappended.push(body.id);
    try {
      await this.client.send(topic, body);
      this.#simulation.check(this.disk.appended.includes(body.id), `send resolved before ${body.id} was stored`);
      this.resolved.push(body.id);
    } catch {
      this.disk.rejected.add(body.id);
    }
  }

  async cancel(id) {
    this.disk.cancelled.add(id);
    // The storage may fail, and the message then stays.
    await this.client.cancel(id).catch(() => {});
  }

  noteDelivery(topic, text) {
    if (topic === EPOCH_TOPIC) this.#epoch = Number(text);
  }

  noteAcknowledgement(text) {
    const isDone = text === UNREADABLE || text === JSON.stringify(this.#lastStored);
    this.#simulation.check(isDone, `${text} was acknowledged, but not stored on that link`);
  }

  #open(request) {
    const isAlone = this.links.every((link) => link.ended.aborted);
    this.#simulation.check(isAlone && this.client.state === "connecting", "an unexpected attempt to connect");
    const link = new SimulatedLink(this.#simulation, this.#broker, this, request);
    this.links.push(link);
    return link;
  }

  /** Keeps its password until the broker has refused it. */
  async #credentials({ refused }) {
    const link = this.links.at(-1);
    const wasRefused = link?.endCode === 0x86 || link?.request.username === STRANGER;
    this.#simulation.check(!refused || wasRefused, "the credentials were refused without a cause");
    if (this.#simulation.fails() && this.#simulation.random() < 0.2) return new Promise(() => {});
    await this.#work();
    if (refused) this.#password = this.#broker.password;
    return { username: this.#simulation.fails() ? STRANGER : "u1", password: this.#password };
  }

  async #onMessage(message) {
    const { inbox } = this;
    const { number, link } = message;
    this.#simulation.check(inbox.seen.has(number) || number > inbox.highest, `message ${number} is out of order`);
    const skipsFailure = this.#lastFailed?.link === link && this.#lastFailed.number !== number;
    this.#simulation.check(!skipsFailure, `message ${number} has overtaken one that failed`);
    inbox.seen.add(number);
    inbox.highest = Math.max(inbox.highest, number);
    this.#lastFailed = message;
    await this.#work();
    this.#lastFailed = undefined;
    this.#lastStored = message;
    inbox.numbers.add(number);
  }

  /** Gets the history as it was at the start. */
  async #onGap() {
    const epoch = this.#epoch;
    const { historyLength } = this.#broker;
    this.#simulation.check(epoch !== Number.parseInt(this.#storedEpoch, 10), "a reload without a gap");
    this.#simulation.check(this.client.state !== "closed", "a reload after close");
    await this.#delay(this.#simulation.random() * RELOAD_MS);
    await this.#work();
    for (let number = 0; number < historyLength; number++) this.inbox.numbers.add(number);
    this.inbox.reloadedEpoch = epoch;
  }

  async #onStatus({ id, topic, body, status }) {
    const simulation = this.#simulation;
    const earlier = this.statuses.get(id);
    const isLate = earlier === "cancelled" && status === "sent";
    const isInOrder = isLate || earlier === (status === "pending" ? undefined : "pending");
    simulation.check(isInOrder, `${id} is ${status} after ${earlier}`);
    if (status === "sent") {
      const isAccepted = this.#broker.accepted.some((accepted) => accepted.id === id);
      simulation.check(isAccepted, `${id} is sent, but the broker lacks it`);
    }
    const isAllowed = [TOPICS.allowed, SOMETIMES_HEARD].includes(topic) && !body.padding;
    if (status === "refused") simulation.check(!isAllowed, `${id} is refused`);
    if (status === "cancelled") simulation.check(this.disk.cancelled.has(id), `${id} is cancelled without a cause`);
    await this.#delay();
    this.statuses.set(id, status);
    if (status !== "pending") this.disk.settled.add(id);
    if (simulation.fails()) throw new Error("a simulated failure");
  }

  /** A kill can come before an operation takes effect, or between that and its result. */
  #storage() {
    const { storage, appended, unremoved } = this.disk;
    const slowly = async (operation) => {
      await this.#work();
      const result = await operation();
      await this.#delay();
      return result;
    };
    const append = (userid, data) => {
      const { id } = JSON.parse(data);
      const earlier = this.#unappended.splice(0, this.#unappended.indexOf(id) + 1).slice(0, -1);
      const isNext = earlier.every((other) => this.disk.rejected.has(other));
      this.#simulation.check(isNext, `${id} has overtaken an earlier call of send`);
      appended.push(id);
      return storage.append(userid, data);
    };
    return {
      append: (userid, data) => slowly(() => append(userid, data)),
      read: (userid, after) => slowly(() => storage.read(userid, after)),
      remove: (userid, position, data) =>
        slowly(() => storage.remove(userid, position, data)).catch((error) => {
          unremoved.add(position);
          throw error;
        }),
      getEpoch: async (userid) => {
        this.#storedEpoch = await slowly(() => storage.getEpoch(userid));
        return this.#storedEpoch;
      },
      setEpoch: (userid, epoch) => {
        const isReloaded = Number.parseInt(epoch, 10) <= this.inbox.reloadedEpoch;
        this.#simulation.check(isReloaded, `epoch ${epoch} is stored before its reload`);
        return slowly(() => storage.setEpoch(userid, epoch));
      },
      openChannel: (_userid, receive) => this.#openChannel(receive),
    };
  }

  /** A note can be late, and can overtake another. */
  #openChannel(receive) {
    const { listeners } = this.disk;
    const listener = (note) => this.#delay().then(() => receive(note));
    listeners.add(listener);
    return {
      post(note) {
        for (const other of listeners) if (other !== listener) other(note);
      },
      close: () => listeners.delete(listener),
    };
  }

  async #alone(name, handler) {
    this.#simulation.check(!this.#running.has(name), `two calls of ${name} overlap`);
    this.#simulation.check(this.client.state !== "closed", `${name} starts after close`);
    this.#running.add(name);
    try {
      await handler();
    } finally {
      this.#running.delete(name);
    }
  }

  async #work() {
    await this.#delay();
    if (this.#simulation.fails()) throw new Error("a simulated failure");
  }

  /** Never ends in an app that is killed. */
  #delay(ms = this.#simulation.duration()) {
    return new Promise((resolve) => this.#simulation.after(ms, () => this.isAlive && resolve()));
  }
}
