// The only file that speaks to MQTT.js. Each link has an MQTT.js client of its own, which never reconnects or resends.

import mqtt, { type IPublishPacket, type MqttClient } from "mqtt";

import { unlessAborted } from "./clock.js";
import type { Link, LinkRequest } from "./link.js";

const CONNECT_TIMEOUT_MS = 20_000;
const CLOSE_TIMEOUT_MS = 1000;
/** On a slow link, confirmations and ping responses wait behind the messages in flight. */
const RECEIVE_MAXIMUM = 100;
const TRANSIENT_SECS = 5;
const PACKET_SIZE_MAX = 268_435_460;
const UNREACHABLE = ["ECONNREFUSED", "ENOTFOUND", "EAI_AGAIN"];
/** Given this error, MQTT.js reads on without a PUBACK. */
const NOT_YET = new Error("the application has yet to store the message");

// MQTT.js can neither acknowledge later nor disconnect with a publish in flight, so the link writes these packets.
const PUBACK = [0x40, 2];
const PUBREC = [0x50, 2];
const DISCONNECT = [0xe0, 0];
/** Its Session Expiry Interval is 0. */
const DISCONNECT_AND_END_SESSION = [0xe0, 7, 0, 5, 0x11, 0, 0, 0, 0];

export class MqttLink implements Link {
  readonly #end = new AbortController();
  readonly #client: MqttClient;
  readonly ended = this.#end.signal;
  readonly accepted: Link["accepted"];
  readonly closed: Promise<void>;
  endCode: number | undefined;
  awaitsPingResponse = false;
  cause: unknown;
  #close = (): void => {};

  constructor(request: LinkRequest) {
    const client = mqtt.connect(request.url, {
      ca: request.mqtt.ca,
      keepalive: request.keepAliveSecs,
      connectTimeout: request.mqtt.connectTimeout ?? CONNECT_TIMEOUT_MS,
      clientId: request.clientId,
      username: request.username,
      password: request.password,
      protocolVersion: 5,
      clean: false,
      properties: { sessionExpiryInterval: request.sessionSecs, receiveMaximum: RECEIVE_MAXIMUM },
      reconnectPeriod: 0,
      resubscribe: false,
      // The default timer runs in a worker, which a Content Security Policy may forbid.
      timerVariant: "native",
    });
    this.#client = client;
    this.accepted = unlessAborted(
      new Promise((resolve) => {
        client.on("connect", ({ properties }) => {
          resolve({ maxPacketSize: properties?.maximumPacketSize ?? PACKET_SIZE_MAX });
        });
      }),
      this.ended,
    );
    this.closed = new Promise((resolve) => {
      this.#close = () => {
        this.#end.abort();
        client.end(true);
        resolve();
      };
    });
    if (request.pingSecs < request.keepAliveSecs) {
      const timer = setInterval(() => client.connected && client.sendPing(), request.pingSecs * 1000);
      this.ended.addEventListener("abort", () => clearInterval(timer));
    }
    client.on("packetsend", (packet) => {
      if (packet.cmd === "pingreq") this.awaitsPingResponse = true;
    });
    let qos = 0;
    client.on("packetreceive", (packet) => {
      if (packet.cmd === "pingresp") this.awaitsPingResponse = false;
      if (packet.cmd === "publish") {
        qos = packet.qos;
        // The session may have a subscription at QoS 2, where MQTT.js would acknowledge before the application stores.
        if (qos === 2) packet.qos = 1;
      }
      const isEnd = packet.cmd === "disconnect" || (packet.cmd === "connack" && packet.reasonCode !== 0);
      if (!isEnd) return;
      this.endCode = packet.reasonCode;
      this.#close();
    });
    client.on("error", (error) => {
      this.cause ??= error;
      this.#close();
    });
    client.on("close", this.#close);
    // MQTT.js reads nothing while this function waits, not even a ping response. So it does not wait for the application.
    client.handleMessage = (packet, done) => this.#receive(request, packet, qos, () => done(NOT_YET));
  }

  /** Node.js tells by its error, and MQTT.js in a browser by a field of its stream. */
  get wasOpened(): boolean {
    const isUnreachable = UNREACHABLE.includes(Object(this.cause).code);
    return !isUnreachable && Object(this.#client.stream).isSocketOpen !== false;
  }

  subscribe(filters: string[]): Promise<number[] | undefined> {
    return this.#exchange((respond) => {
      this.#client.subscribe(filters, { qos: 1 }, (error, _granted, packet) => {
        respond(packet?.granted as number[] | undefined, error);
      });
    });
  }

  publish(topic: string, payload: Uint8Array, isRepeat: boolean): Promise<number | undefined> {
    return this.#exchange((respond) => {
      this.#client.publish(topic, asBuffer(payload), { qos: 1, dup: isRepeat }, (error, packet) => {
        const refusal = packet?.cmd === "puback" ? packet.reasonCode : undefined;
        respond(error ? refusal : 0, error);
      });
    });
  }

  publishTransient(topic: string, payload: Uint8Array): void {
    if (this.ended.aborted) return;
    const properties = { messageExpiryInterval: TRANSIENT_SECS };
    this.#client.publish(topic, asBuffer(payload), { qos: 0, properties });
  }

  disconnect(endsSession: boolean): void {
    if (this.ended.aborted) return;
    if (!this.#client.connected) {
      this.#close();
      return;
    }
    this.#write(endsSession ? DISCONNECT_AND_END_SESSION : DISCONNECT);
    this.#end.abort();
    // The broker closes the socket. If the client did, unread data would cause a reset that can overtake the packet.
    const timer = setTimeout(this.#close, CLOSE_TIMEOUT_MS);
    void this.closed.then(() => clearTimeout(timer));
  }

  #receive(request: LinkRequest, packet: IPublishPacket, qos: number, readOn: () => void): void {
    const { topic, payload, messageId = 0 } = packet;
    if (this.ended.aborted) {
      readOn();
      return;
    }
    const acknowledge = (): void => {
      if (qos > 0) this.#write([...(qos === 1 ? PUBACK : PUBREC), messageId >> 8, messageId & 0xff]);
    };
    request.receive({ topic, payload: payload as Uint8Array, ended: this.ended, acknowledge }, readOn);
  }

  /** Sends a request and awaits its response. A failure without a response ends the link. */
  async #exchange<Response>(
    send: (respond: (response: Response | undefined, error: unknown) => void) => void,
  ): Promise<Response | undefined> {
    if (this.ended.aborted) return undefined;
    const responded = new Promise<Response | undefined>((resolve) => {
      send((response, error) => {
        if (response === undefined) {
          this.cause ??= error;
          this.#close();
        }
        resolve(response);
      });
    });
    return unlessAborted(responded, this.ended);
  }

  #write(packet: number[]): void {
    if (!this.ended.aborted) this.#client.stream.write(Uint8Array.from(packet));
  }
}

/** MQTT.js takes any array of bytes, although its types name only Node.js's class. */
function asBuffer(payload: Uint8Array): Buffer {
  return payload as Buffer;
}
