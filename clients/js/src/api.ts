// The types that an application sees.

import type { ClientError } from "./errors.js";
import type { ClientStorage } from "./storage.js";

/** A JSON object. */
export type Body = Record<string, unknown>;

export interface Options<Message = Body> {
  /** The broker's nodes, such as `wss://chat.example.com/mqtt`. Node.js also takes `mqtt:` and `mqtts:`. */
  urls: string[];
  /** The owner of the outbox. Close the client before another user signs in. */
  userid: string;
  /** The Topic Filters to subscribe to, such as `chat/u1/#`. */
  filters: string[];
  /**
   * Names a session that lasts for 30 days. Only one client may use it at a time, so a web page omits it. Each tab then
   * has a session of its own, which outlasts its connection by two minutes.
   */
  clientId?: string;
  /** The default is `indexedDbStorage()`. Node.js has none. */
  storage?: ClientStorage;
  /** The number of unsent messages at which `send` rejects. The default is 1,000. */
  outboxLimit?: number;
  mqtt?: MqttOptions;

  /**
   * Gives the login for each attempt to connect. `refused` says that the broker has refused the previous one, so a
   * cached token needs a refresh. To give up, call `close`. `signal` aborts at `pause` or `close`, or after a minute
   * without a result. The client then ignores the result. Its next call gets twice as long, up to four minutes.
   */
  credentials(attempt: { refused: boolean; signal: AbortSignal }): Credentials | Promise<Credentials>;
  /**
   * Stores a message. The client acknowledges it afterwards, so a message can repeat. If this throws, the client calls
   * it again with the next `attempt`, and later messages wait. To skip the message, return.
   */
  onMessage(message: Message, delivery: { topic: string; attempt: number }): unknown;
  /**
   * Reloads the history, because the session is new or has lost messages. `onMessage` goes on meanwhile. If this
   * throws, the client calls it again. `signal` aborts at `close`, or after two minutes without a result. Stop then,
   * because the client ignores the result. Its next call gets twice as long, and does not wait for this one.
   */
  onGap(reload: { signal: AbortSignal }): unknown;
  /**
   * Reports a message of the outbox as pending, and later as sent or refused. The message stays in the outbox until this
   * has returned, so the reports repeat after a kill. If this throws, the client reports the error and goes on.
   */
  onStatus?(message: Outgoing): unknown;
  onState?(state: State): void;
  /** Reports a failure that the client survives. The default is `console.warn`. */
  onError?(error: ClientError): void;
  /** The default accepts a JSON object. If this throws, the client reports the message and skips it. */
  decode?(payload: Uint8Array, topic: string): Message;
  /** The default is `JSON.stringify`. */
  encode?(body: Body, topic: string): Uint8Array | string;
}

/** The options that go to MQTT.js. */
export interface MqttOptions {
  /** The authorities that Node.js trusts, in PEM. */
  ca?: string | string[];
  /** Seconds. The default is 45. The client raises it while a message is too large for the network's speed. */
  keepalive?: number;
  /** Milliseconds for one attempt to connect. The default is 20,000. */
  connectTimeout?: number;
}

export interface Credentials {
  username: string;
  /** A password or a token. */
  password: string;
}

/** `taken-over` means that another connection uses the client id. The client then stays away until `resume`. */
export type State = "connecting" | "connected" | "paused" | "taken-over" | "closed";

export interface Outgoing {
  id: string;
  topic: string;
  body: Body;
  /** `sent` means that the broker has stored the message. */
  status: "pending" | "sent" | "refused";
  /** The cause of a refusal. */
  error?: ClientError;
}

export interface Client {
  readonly state: State;
  /**
   * Puts a message into the outbox, and resolves to its id when it is stored there. The body gets a random `id`, unless it
   * has one, which must be new for each message. A message can reach the backend twice, with the same id.
   * If this rejects, the message is not sent.
   */
  send(topic: string, body: object): Promise<string>;
  /** Sends a value that expires within seconds, such as a typing indicator, at QoS 0. It does nothing while offline. */
  sendTransient(topic: string, body: object): void;
  /** Disconnects, for example in the background. `send` still fills the outbox. */
  pause(): Promise<void>;
  /** Connects at once, after `pause` or a takeover, or while the client waits for its next attempt. */
  resume(): void;
  /** Disconnects for good. The outbox stays in the storage for the userid's next client. */
  close(): Promise<void>;
}
