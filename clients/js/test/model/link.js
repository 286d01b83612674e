// A simulated `Link`: both ends of one connection, with a delay in each direction.

import { unlessAborted } from "../../dist/clock.js";

const CONNECT_TIMEOUT_MS = 20_000;

export class SimulatedLink {
  #end = new AbortController();
  ended = this.#end.signal;
  closed = new Promise((resolve) => this.ended.addEventListener("abort", () => resolve()));
  endCode;
  cause;
  wasOpened = true;
  awaitsPingResponse = false;
  #simulation;
  #broker;
  #app;
  #isCut = false;
  #isPublishing = false;
  #arrivals = { broker: 0, client: 0 };
  /** The packets that the client has yet to read. */
  #unread = [];
  #isReading = true;
  #accept;

  constructor(simulation, broker, app, request) {
    this.#simulation = simulation;
    this.#broker = broker;
    this.#app = app;
    this.request = request;
    this.number = broker.links.push(this);
    this.openedAt = simulation.now;
    const connack = new Promise((resolve) => {
      this.#accept = resolve;
    });
    this.accepted = unlessAborted(connack, this.ended);
    const cancelTimeout = simulation.after(CONNECT_TIMEOUT_MS, () => this.#close());
    void this.accepted.then(cancelTimeout);
    this.#send("broker", () => broker.connect(this));
  }

  subscribe(filters) {
    return this.#exchange(() => this.#broker.subscribe(this, filters));
  }

  async publish(topic, payload, isRepeat) {
    this.#simulation.check(!this.#isPublishing, "two messages are unconfirmed");
    this.#isPublishing = true;
    const reasonCode = await this.#exchange(() => this.#broker.publish(this, topic, payload, isRepeat));
    this.#isPublishing = false;
    return reasonCode;
  }

  publishTransient(topic, payload) {
    if (!this.ended.aborted) this.#send("broker", () => this.#broker.publish(this, topic, payload, false));
  }

  disconnect(endsSession) {
    if (this.ended.aborted) return;
    this.#send("broker", () => this.#broker.disconnect(this, endsSession));
    this.#close();
  }

  // The broker and the faults use the remaining methods.

  accept(maxPacketSize) {
    this.#toClient(() => this.#accept({ maxPacketSize }));
  }

  /** `onAcknowledged` is absent at QoS 0. */
  deliver(topic, text, onAcknowledged) {
    const acknowledge = () => {
      if (this.ended.aborted || !onAcknowledged) return;
      this.#app.noteAcknowledgement(text);
      this.#send("broker", onAcknowledged);
    };
    this.#toClient(() => {
      this.#isReading = false;
      this.#app.noteDelivery(topic, text);
      const delivery = { topic, payload: new TextEncoder().encode(text), ended: this.ended, acknowledge };
      this.request.receive(delivery, () => {
        this.#isReading = true;
        queueMicrotask(() => this.#read());
      });
    });
  }

  /** A refusal or a DISCONNECT. */
  end(reasonCode) {
    this.#toClient(() => {
      this.endCode = reasonCode;
      this.#close();
    });
  }

  /** Loses the packets in flight. Each end notices it later. */
  cut() {
    this.#isCut = true;
    this.#simulation.after(this.#simulation.duration(), () => this.#app.isAlive && this.#close());
    this.#simulation.after(this.#simulation.duration(), () => this.#broker.disconnect(this, false));
  }

  #close() {
    this.endedAt ??= this.#simulation.now;
    this.#end.abort();
  }

  #exchange(respond) {
    if (this.ended.aborted) return Promise.resolve(undefined);
    const response = new Promise((resolve) => {
      this.#send("broker", () => {
        const value = respond();
        if (value !== undefined) this.#toClient(() => resolve(value));
      });
    });
    return unlessAborted(response, this.ended);
  }

  #toClient(packet) {
    this.#send("client", () => {
      this.#unread.push(packet);
      this.#read();
    });
  }

  #read() {
    while (this.#isReading && !this.ended.aborted && this.#unread.length > 0) this.#unread.shift()();
  }

  #send(to, packet) {
    const simulation = this.#simulation;
    this.#arrivals[to] = Math.max(this.#arrivals[to], simulation.now + simulation.random() * 50);
    simulation.at(this.#arrivals[to], () => this.#isCut || packet());
  }
}
