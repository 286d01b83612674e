// A `Link` that speaks MQTT 5 on one socket. It never reconnects or resends, and any unexpected input ends it.

import { type Clock, unlessAborted } from "../clock.js";
import type { Accepted, Link, LinkRequest } from "../link.js";
import { type Connack, decode, type Packet, type Publish, type Response } from "./decode.js";
import * as encode from "./encode.js";
import { Frames } from "./frames.js";
import * as mqtt from "./packet-types.js";
import type { OpenSocket, Socket } from "./socket.js";
import { type Request, Watchdog } from "./watchdog.js";

const CONNECT_TIMEOUT_MS = 20_000;
/** An attempt gets this much more time after a hint that its network may be gone. */
const DOUBTED_CONNECT_MS = 5000;
const CLOSE_TIMEOUT_MS = 1000;
/** On a slow link, confirmations and ping responses wait behind the messages in flight. */
const RECEIVE_MAXIMUM = 100;
const TRANSIENT_SECS = 5;
const INCOMING_SIZE_MAX = 16 * 2 ** 20;
const PROTOCOL_SIZE_MAX = 268_435_460;
const PACKET_ID_MAX = 65_535;

interface Exchange {
  responseType: Response["type"];
  codeCount: number;
  request: Request;
  resolve(reasonCodes: number[]): void;
}

export class MqttLink implements Link {
  readonly #end = new AbortController();
  readonly ended = this.#end.signal;
  readonly accepted: Link["accepted"];
  readonly closed: Promise<void>;
  endCode: number | undefined;
  wasOpened = false;
  cause: unknown;

  readonly #request: LinkRequest;
  readonly #clock: Clock;
  readonly #socket: Socket;
  readonly #frames: Frames;
  /** The requests without a response, by their Packet Identifiers. */
  readonly #exchanges = new Map<number, Exchange>();
  #packetId = 0;
  /** Absent before CONNACK. */
  #watchdog: Watchdog | undefined;
  #connectDeadline: number;
  #awaitsReadOn = false;
  #isReading = false;
  #isPaused = false;
  #isClosed = false;
  /** The link has one timer at a time: for its attempt, for its watchdog, or for its end. */
  #cancelTimer = (): void => {};
  #onAccepted = (_accepted: Accepted): void => {};
  #onClosed = (): void => {};
  #onPingResponse = (): void => {};

  constructor(request: LinkRequest, clock: Clock, openSocket: OpenSocket) {
    const { connectTimeout = CONNECT_TIMEOUT_MS, maxPacketSize = INCOMING_SIZE_MAX } = request.mqtt;
    const connect = encode.connect({ ...request, receiveMaximum: RECEIVE_MAXIMUM, maxPacketSize });
    this.#request = request;
    this.#clock = clock;
    this.#frames = new Frames(maxPacketSize);
    const connack = new Promise<Accepted>((resolve) => {
      this.#onAccepted = resolve;
    });
    this.accepted = unlessAborted(connack, this.ended);
    this.closed = new Promise((resolve) => {
      this.#onClosed = resolve;
    });
    this.#socket = openSocket(request.url, request.mqtt, {
      opened: () => {
        this.wasOpened = true;
        this.#write(connect);
      },
      received: (bytes) => this.#read(bytes),
      closed: (cause) => this.#close(cause),
    });
    this.#connectDeadline = clock.now() + connectTimeout;
    this.#setTimer();
  }

  get awaitsPingResponse(): boolean {
    return this.#watchdog?.awaitsPingResponse ?? false;
  }

  subscribe(filters: string[], subscriptionId?: number): Promise<number[] | undefined> {
    return this.#exchange(mqtt.SUBACK, filters.length, (id) => encode.subscribe(id, filters, subscriptionId));
  }

  async unsubscribe(filter: string): Promise<number | undefined> {
    return (await this.#exchange(mqtt.UNSUBACK, 1, (id) => encode.unsubscribe(id, filter)))?.[0];
  }

  async publish(topic: string, payload: Uint8Array, isRepeat: boolean): Promise<number | undefined> {
    return (await this.#exchange(mqtt.PUBACK, 1, (id) => encode.publish(id, topic, payload, isRepeat)))?.[0];
  }

  publishTransient(topic: string, payload: Uint8Array): void {
    const packet = encode.publishTransient(topic, payload, TRANSIENT_SECS);
    this.#watchdog?.noteWritten(this.#clock.now(), packet.length);
    this.#write(packet);
  }

  roundTrip(): Promise<void> {
    const response = new Promise<void>((resolve) => {
      this.#onPingResponse = resolve;
    });
    this.#ping(false);
    return unlessAborted(response, this.ended);
  }

  check(): void {
    this.#connectDeadline = Math.min(this.#connectDeadline, this.#clock.now() + DOUBTED_CONNECT_MS);
    if (this.#watchdog) this.#ping(true);
    else this.#setTimer();
  }

  disconnect(endsSession: boolean, limitMs = CLOSE_TIMEOUT_MS): void {
    if (this.ended.aborted) return;
    if (!this.#watchdog) {
      this.#close();
      return;
    }
    this.#write(encode.disconnect(endsSession));
    this.#end.abort();
    // The broker closes the socket. If the client did, unread data would cause a reset that can overtake the packet.
    this.#socket.setPaused(false);
    this.#cancelTimer();
    this.#cancelTimer = this.#clock.after(Math.min(limitMs, CLOSE_TIMEOUT_MS), () => this.#close());
  }

  #close(cause?: unknown): void {
    if (this.#isClosed) return;
    this.#isClosed = true;
    this.cause = cause;
    this.#cancelTimer();
    this.#end.abort();
    this.#socket.destroy();
    this.#onClosed();
  }

  #write(packet: Uint8Array): void {
    if (!this.ended.aborted) this.#socket.write(packet);
  }

  #ping(isUrgent: boolean): void {
    this.#watchdog?.notePing(this.#clock.now(), isUrgent);
    this.#write(encode.ping());
    this.#setTimer();
  }

  async #exchange(
    responseType: Response["type"],
    codeCount: number,
    packetWith: (packetId: number) => Uint8Array,
  ): Promise<number[] | undefined> {
    if (this.ended.aborted || !this.#watchdog) return undefined;
    do this.#packetId = (this.#packetId % PACKET_ID_MAX) + 1;
    while (this.#exchanges.has(this.#packetId));
    const packet = packetWith(this.#packetId);
    const isPublish = responseType === mqtt.PUBACK;
    const { request, needsPing } = this.#watchdog.noteRequest(this.#clock.now(), packet.length, isPublish);
    const response = new Promise<number[]>((resolve) => {
      this.#exchanges.set(this.#packetId, { responseType, codeCount, request, resolve });
    });
    if (needsPing) this.#write(encode.ping());
    this.#write(packet);
    this.#setTimer();
    return unlessAborted(response, this.ended);
  }

  #setTimer(): void {
    if (this.ended.aborted) return;
    this.#cancelTimer();
    const at = this.#watchdog?.nextAt ?? this.#connectDeadline;
    if (Number.isFinite(at)) this.#cancelTimer = this.#clock.after(Math.max(at - this.#clock.now(), 0), this.#onTimer);
  }

  readonly #onTimer = (): void => {
    const now = this.#clock.now();
    // A link that does not read cannot know whether the broker has responded.
    if (this.#isPaused) this.#watchdog?.noteHeard(now, 0, this.#frames.hasUnread);
    const action = this.#watchdog ? this.#watchdog.poll(now) : "cut";
    if (action === "cut") this.#close(new Error("the broker has not responded in time"));
    if (action === "ping") this.#write(encode.ping());
    this.#setTimer();
  };

  /** Handles the complete packets, until the receiver has no more room. */
  #read(bytes?: Uint8Array): void {
    if (this.ended.aborted) return;
    this.#isReading = true;
    try {
      if (bytes) this.#frames.push(bytes);
      while (!this.#awaitsReadOn && !this.ended.aborted) {
        const frame = this.#frames.next();
        if (!frame) break;
        this.#handle(decode(frame));
      }
    } catch (cause) {
      this.#close(cause);
    }
    this.#isReading = false;
    this.#noteHeard(bytes?.length ?? 0);
    if (this.#isPaused === this.#awaitsReadOn || this.ended.aborted) return;
    this.#isPaused = this.#awaitsReadOn;
    this.#socket.setPaused(this.#isPaused);
  }

  #noteHeard(bytes: number): void {
    this.#watchdog?.noteHeard(this.#clock.now(), bytes, this.#frames.hasUnread);
    // The end of a message brings an open ping's deadline forward.
    if (this.awaitsPingResponse) this.#setTimer();
  }

  readonly #readOn = (): void => {
    this.#awaitsReadOn = false;
    if (!this.#isReading) this.#read();
  };

  #handle(packet: Packet): void {
    const watchdog = this.#watchdog;
    if (packet.type === mqtt.DISCONNECT || (packet.type === mqtt.CONNACK && packet.reasonCode !== 0)) {
      this.endCode = packet.reasonCode;
      this.#close();
    } else if (packet.type === mqtt.CONNACK) {
      if (watchdog) throw new Error("the broker sent a second CONNACK");
      this.#accept(packet);
    } else if (!watchdog) {
      throw new Error("the broker sent a packet before CONNACK");
    } else if (packet.type === mqtt.PUBLISH) {
      this.#deliver(packet);
    } else if (packet.type === mqtt.PUBREL) {
      this.#write(encode.acknowledgement(mqtt.PUBCOMP, packet.packetId));
    } else if (packet.type === mqtt.PINGRESP) {
      watchdog.notePingResponse(this.#clock.now());
      this.#onPingResponse();
      this.#setTimer();
    } else {
      this.#respond(packet, watchdog);
    }
  }

  #accept({ isSessionPresent, properties }: Connack): void {
    const { keepAliveSecs, pingSecs, patience } = this.#request;
    const toMs = (secs: number): number => (secs === 0 ? Number.POSITIVE_INFINITY : secs * 1000);
    const keepAliveMs = toMs(properties.get(mqtt.SERVER_KEEP_ALIVE) ?? keepAliveSecs);
    const pingMs = Math.min(toMs(pingSecs), keepAliveMs);
    this.#watchdog = new Watchdog({ keepAliveMs, pingMs }, patience, this.#clock.now());
    this.#setTimer();
    this.#onAccepted({
      isSessionPresent,
      maxPacketSize: properties.get(mqtt.MAXIMUM_PACKET_SIZE) || PROTOCOL_SIZE_MAX,
      hasSubscriptionIds: properties.get(mqtt.SUBSCRIPTION_IDENTIFIERS_AVAILABLE) !== 0,
    });
  }

  /** The session may have a subscription at QoS 2. Its PUBREC waits for the app, as a PUBACK does. */
  #deliver({ topic, payload, qos, packetId, properties }: Publish): void {
    const acknowledge = (): void => {
      if (qos > 0) this.#write(encode.acknowledgement(qos === 1 ? mqtt.PUBACK : mqtt.PUBREC, packetId));
    };
    const subscriptionId = properties.get(mqtt.SUBSCRIPTION_IDENTIFIER);
    this.#awaitsReadOn = true;
    this.#request.receive({ topic, payload, qos, subscriptionId, ended: this.ended, acknowledge }, this.#readOn);
  }

  #respond({ type, packetId, reasonCodes }: Response, watchdog: Watchdog): void {
    const exchange = this.#exchanges.get(packetId);
    if (exchange?.responseType !== type || exchange.codeCount !== reasonCodes.length) {
      throw new Error("the broker sent a response that fits no request");
    }
    this.#exchanges.delete(packetId);
    watchdog.noteResponse(this.#clock.now(), exchange.request, type === mqtt.PUBACK);
    exchange.resolve(reasonCodes);
    this.#setTimer();
  }
}
