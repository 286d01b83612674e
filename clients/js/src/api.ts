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
  /** The default is `indexedDbStorage()`. Node.js and React Native need another, such as `sqlStorage`. */
  storage?: ClientStorage;
  /**
   * The number of a topic's unsent messages at which `send` rejects. The default is 1,000. All topics together may have
   * ten times as many.
   */
  outboxLimit?: number;
  /**
   * Topic Filters for the topics that no backend reads, such as read markers for the user's other devices. A message
   * there counts as sent although the broker reports that no subscriber has taken it.
   */
  deviceTopics?: string[];
  mqtt?: MqttOptions;

  /**
   * Gives the login for each attempt to connect. `refused` says that the broker has refused the previous one, or that it
   * was another person's, so a cached token needs a refresh. To give up, call `close`. `signal` aborts at `pause` or
   * `close`, or after a minute without a result. The client then ignores the result. Its next call gets twice as long, up
   * to four minutes.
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
   * Reports a message of the outbox as pending, and later as sent, refused or cancelled. The message stays in the outbox until this
   * has returned, so the reports repeat after a kill. If this throws, the client reports the error and goes on.
   */
  onStatus?(message: Outgoing): unknown;
  onState?(state: State): void;
  /** Reports a failure that the client survives. The default is `console.warn`. */
  onError?(error: ClientError): void;
  /**
   * The default accepts a JSON object. `payload.toString()` decodes UTF-8. If this throws or rejects, the client reports
   * the message and skips it.
   */
  decode?(payload: Uint8Array, topic: string): Message | Promise<Message>;
  /** The default is `JSON.stringify`. Bytes do not pass it. */
  encode?(body: Body, topic: string): Uint8Array | string;
}

/** The options of each connection. */
export interface MqttOptions {
  /** The authorities that Node.js trusts, in PEM. */
  ca?: string | string[];
  /** Seconds. The default is 45. The client raises it while a message is too large for the network's speed. */
  keepalive?: number;
  /** Milliseconds for one attempt to connect. The default is 20,000. */
  connectTimeout?: number;
  /** The largest packet that the client accepts, in bytes. The default is 16 MiB. The broker drops a larger message. */
  maxPacketSize?: number;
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
  /** Empty if the message has `bytes`. */
  body: Body;
  bytes?: Uint8Array;
  /** `sent` means that the broker has stored the message. */
  status: "pending" | "sent" | "refused" | "cancelled";
  /** The cause of a refusal. */
  error?: ClientError;
}

export interface Client {
  readonly state: State;
  /**
   * Puts a message into the outbox, and resolves to its id when it is stored there. The body gets a random `id`, unless it
   * has one, which must be new for each message. A message can reach the backend twice, with the same id.
   * If this rejects, the message is not sent.
   *
   * A Uint8Array or an ArrayBuffer in place of the body is sent as it is, so its id does not reach the backend. A binary
   * value inside a body is rejected, unless it has `toJSON`.
   */
  send(topic: string, body: object): Promise<string>;
  /** Sends a value that expires within seconds, such as a typing indicator, at QoS 0. It does nothing while offline. */
  sendTransient(topic: string, body: object): void;
  /**
   * Takes a pending message out of the outbox. Resolves to false if it is not there, or the broker confirms it first.
   * A message whose confirmation was lost may have arrived although this resolves to true. If another tab has the message
   * in flight, this waits up to 10 s for the outcome. After a later confirmation, `onStatus` reports `sent` too.
   */
  cancel(id: string): Promise<boolean>;
  /**
   * Adds a filter for the life of this client. Resolves when the broker has confirmed it, so it waits while offline.
   * A failure also goes to `onError`, so the promise may be ignored. Load the filter's history after it has resolved.
   */
  subscribe(filter: string): Promise<void>;
  /** Removes a filter in the same way, also one that an earlier version of the app has left in the session. */
  unsubscribe(filter: string): Promise<void>;
  /** Sends what it can and disconnects, within 2 s, for example in the background. `send` still fills the outbox. */
  pause(): Promise<void>;
  /**
   * Connects at once, after `createClient`, `pause` or a takeover, or while the client waits for its next attempt. A
   * connected client checks its link, so call this when the network changes too.
   */
  resume(): void;
  /**
   * Disconnects for good. After the call, only `onState` starts, to report `closed`. This waits up to 2 s for running
   * callbacks. The outbox stays in the storage for the userid's next client, unless `clear` deletes it and the epoch.
   */
  close(options?: { clear?: boolean }): Promise<void>;
}
