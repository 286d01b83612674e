// A stream of bytes to a broker. Each platform has its own kind.

import type { MqttOptions } from "../api.js";

export interface Socket {
  /** Call it only after `opened`. */
  write(bytes: Uint8Array): void;
  /** Asks the socket to stop or to continue reading. A browser's socket cannot stop. */
  setPaused(isPaused: boolean): void;
  /** Closes the socket without waiting for the broker. */
  destroy(): void;
}

/** No event is called before `OpenSocket` has returned. */
export interface SocketEvents {
  opened(): void;
  /** An empty array tells that a part of a WebSocket's message has arrived. */
  received(bytes: Uint8Array): void;
  /** May be called more than once. */
  closed(cause?: unknown): void;
}

/** Throws if the platform cannot use the URL. */
export type OpenSocket = (url: string, options: MqttOptions, events: SocketEvents) => Socket;
