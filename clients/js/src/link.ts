// One Network Connection, as the rest of the client sees it. Nothing in it outlasts the connection.

import type { Credentials, MqttOptions } from "./api.js";
import type { Patience } from "./mqtt/watchdog.js";

export const FIRST_FAILURE_CODE = 0x80;
/** The Reason Codes of a node without a quorum, and of a full queue or store. */
export const TEMPORARY_CODES = [0x80, 0x97];

export interface LinkRequest extends Credentials {
  url: string;
  clientId: string;
  sessionSecs: number;
  mqtt: MqttOptions;
  keepAliveSecs: number;
  /** If this is less than the Keep Alive, the link pings this often, so that a proxy does not close it. */
  pingSecs: number;
  patience: Patience;
  /** The link reads no further packet until `readOn` is called. */
  receive(delivery: Delivery, readOn: () => void): void;
}

export interface Delivery {
  topic: string;
  payload: Uint8Array;
  qos: number;
  subscriptionId: number | undefined;
  /** The signal of its link. */
  ended: AbortSignal;
  /** Does nothing once the link has ended. The broker then repeats the message. */
  acknowledge(): void;
}

/** What the broker has said in its CONNACK. */
export interface Accepted {
  isSessionPresent: boolean;
  maxPacketSize: number;
  hasSubscriptionIds: boolean;
}

/** Its promises never reject. They resolve to `undefined` if the link ends first. */
export interface Link {
  /** Aborts when the link can carry no further packet. */
  readonly ended: AbortSignal;
  /** Resolves at a successful CONNACK. */
  readonly accepted: Promise<Accepted | undefined>;
  /** Resolves when the socket is closed. */
  readonly closed: Promise<void>;
  /** The Reason Code of the broker's refusal or DISCONNECT. */
  readonly endCode: number | undefined;
  /** False if the attempt is known to have failed before its CONNECT left. */
  readonly wasOpened: boolean;
  /** Whether the latest ping has no response yet. */
  readonly awaitsPingResponse: boolean;
  /** The socket's error, if any. */
  readonly cause: unknown;
  /** Resolves to a Reason Code for each filter. The broker then sends the retained messages. */
  subscribe(filters: string[], subscriptionId?: number): Promise<number[] | undefined>;
  /** Resolves to the Reason Code of UNSUBACK. */
  unsubscribe(filter: string): Promise<number | undefined>;
  /** Resolves to the Reason Code of PUBACK. */
  publish(topic: string, payload: Uint8Array, isRepeat: boolean): Promise<number | undefined>;
  publishTransient(topic: string, payload: Uint8Array): void;
  /** Resolves at the response to a ping. */
  roundTrip(): Promise<void>;
  /** Ends the link within seconds if its network is gone. */
  check(): void;
  /** Closes the socket when the broker has done so, but after `limitMs` at the latest. */
  disconnect(endsSession: boolean, limitMs?: number): void;
}
