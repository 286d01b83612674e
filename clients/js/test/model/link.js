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
  checks = 0;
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

  subscribe(filters, subscriptionId) {
    return this.#exchange(() => this.#broker.subscribe(this, filters, subscriptionId));
  }

  unsubscribe(filter) {
    return this.#exchange(() => this.#broker.unsubscribe(this, filter));
  }

  roundTrip() {
    return this.#exchange(() => true);
  }

  check() {
    this.checks += 1;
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

  disconnect(endsSession, limitMs) {
    if (this.ended.aborted) return;
    this.closeLimitMs = limitMs;
    this.#send("broker", () => this.#broker.disconnect(this, endsSession));
    this.#close();
  }

  // The broker and the faults use the remaining methods.

  accept(maxPacketSize, isSessionPresent) {
    this.#toClient(() => this.#accept({ maxPacketSize, isSessionPresent, hasSubscriptionIds: true }));
  }

  /** `onAcknowledged` is absent at QoS 0. */
  deliver(topic, text, onAcknowledged, subscriptionId) {
    const acknowledge = () => {
      if (this.ended.aborted || !onAcknowledged) return;
      this.#app.noteAcknowledgement(text);
      this.#send("broker", onAcknowledged);
    };
    this.#toClient(() => {
      this.#isReading = false;
      this.#app.noteDelivery(topic, text);
      const payload = new TextEncoder().encode(text);
      const delivery = { topic, payload, qos: onAcknowledged ? 1 : 0, subscriptionId, ended: this.ended, acknowledge };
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
    this.#arrivals[to] = Math.max(
      this.#arrivals[to],
      simulation.now + this.#broker.latencyMs + simulation.random() * 50,
    );
    simulation.at(this.#arrivals[to], () => this.#isCut || packet());
  }
}
