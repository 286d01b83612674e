// A real `MqttLink` on a simulated socket, with a broker that responds to each request.

import { MqttLink } from "../../dist/mqtt/mqtt-link.js";
import { generate, parse } from "./packets.js";

const PIECE_BYTES = 32_768;

/** The broker gets a packet when all of it has passed. As in a browser, the client gets a large one in whole pieces. */
export class Wire {
  /** The packets that the broker has got, each with its time `at`. */
  packets = [];
  deliveries = [];
  /** The functions that let the link read on. They wait here while this is a list. */
  readOns;
  isDead = false;
  isPaused = false;
  confirms = true;
  /** A publish takes this long, and the responses to later packets wait for it. */
  commitMs = 0;
  /** Each timer that the link sets from now on is late by this much. */
  lateMs = 0;
  #simulation;
  #network;
  #events;
  #committedAt = 0;
  #freeAt = { up: 0, down: 0 };

  constructor(simulation, { latencyMs = 20, bytesPerMs = 1000, connack = {}, ...request } = {}) {
    this.#simulation = simulation;
    this.#network = { latencyMs, bytesPerMs };
    this.connack = connack;
    const clock = { now: () => simulation.now, after: (ms, action) => simulation.after(ms + this.lateMs, action) };
    const login = { url: "ws://a", clientId: "phone", username: "u1", password: "0", sessionSecs: 1 };
    const settings = { mqtt: {}, keepAliveSecs: 45, pingSecs: 45, patience: { factor: 1 } };
    const receive = (delivery, readOn) => {
      this.deliveries.push(delivery);
      if (this.readOns) this.readOns.push(readOn);
      else readOn();
    };
    this.link = new MqttLink({ ...login, ...settings, receive, ...request }, clock, (_url, _options, events) => {
      this.#events = events;
      simulation.after(latencyMs, events.opened);
      return {
        write: (bytes) => this.#carry("up", bytes, () => this.#commit(parse(bytes))),
        setPaused: (isPaused) => Object.assign(this, { isPaused }),
        destroy: () => Object.assign(this, { closedAt: simulation.now }),
      };
    });
  }

  get pingTimes() {
    return this.packets.filter(({ cmd }) => cmd === "pingreq").map(({ at }) => at);
  }

  /** Sends a packet, or any bytes, to the client. */
  send(packet) {
    const bytes = packet.cmd ? generate(packet) : Uint8Array.from(packet);
    for (let start = 0; start < bytes.length; start += PIECE_BYTES) {
      const piece = bytes.subarray(start, start + PIECE_BYTES);
      this.#carry("down", piece, () => this.#events.received(piece));
    }
  }

  #commit(packet) {
    this.#committedAt = Math.max(this.#committedAt, this.#simulation.now) + (packet.qos === 1 ? this.commitMs : 0);
    this.#simulation.at(this.#committedAt, () => this.#respond(packet));
  }

  #respond(packet) {
    const { cmd, qos, messageId, subscriptions } = packet;
    this.packets.push({ ...packet, at: this.#simulation.now });
    if (cmd === "connect" && this.connack) this.send({ cmd: "connack", reasonCode: 0, ...this.connack });
    if (cmd === "pingreq") this.send({ cmd: "pingresp" });
    if (cmd === "subscribe") this.send({ cmd: "suback", messageId, granted: subscriptions.map(() => 1) });
    if (cmd === "publish" && qos === 1 && this.confirms) this.send({ cmd: "puback", messageId, reasonCode: 0 });
  }

  #carry(direction, bytes, arrive) {
    const { latencyMs, bytesPerMs } = this.#network;
    this.#freeAt[direction] = Math.max(this.#freeAt[direction], this.#simulation.now) + bytes.length / bytesPerMs;
    this.#simulation.at(this.#freeAt[direction] + latencyMs, () => this.isDead || arrive());
  }
}
