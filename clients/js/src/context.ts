// What all parts of a client share: its checked options, its clock, and the way to report a failure.

import type { Body, Options } from "./api.js";
import { toHex } from "./bytes.js";
import type { Clock } from "./clock.js";
import type { ClientError } from "./errors.js";
import { indexedDbStorage } from "./indexeddb.js";
import { isTopicFilter } from "./packets.js";
import type { ClientStorage } from "./storage.js";
import { Work } from "./work.js";

const ID_BYTES = 16;
const KEEP_ALIVE_SECS_MAX = 65_535;
/** The longest timer, which is also above the largest packet. */
const INT32_MAX = 2 ** 31 - 1;

export interface Context<Message = unknown> {
  options: Options<Message>;
  clock: Clock;
  /** The default is chosen at its first use, so that a server can render a page that creates a client. */
  readonly storage: ClientStorage;
  work: Work;
  /** Never throws. It does nothing after `close`. */
  report(error: ClientError): void;
}

export function createContext<Message>(options: Options<Message>, clock: Clock): Context<Message> {
  check(options);
  const work = new Work();
  let { storage } = options;
  return {
    options,
    clock,
    get storage() {
      storage ??= indexedDbStorage();
      return storage;
    },
    work,
    report(error) {
      if (work.closed.aborted) return;
      try {
        if (options.onError) options.onError(error);
        else console.warn(error);
      } catch (failure) {
        console.warn(failure);
      }
    },
  };
}

export function isBody(value: unknown): value is Body {
  return typeof value === "object" && value !== null && !Array.isArray(value);
}

export function isName(value: unknown): value is string {
  return typeof value === "string" && value !== "";
}

/** A page without TLS has no `crypto.randomUUID`, and React Native has no `crypto`. An id is unique, but no secret. */
export function randomId(): string {
  return toHex(globalThis.crypto?.getRandomValues?.(new Uint8Array(ID_BYTES)) ?? weakRandomBytes());
}

/** Includes the time, in case an engine seeds `Math.random` alike at two starts. */
function weakRandomBytes(): Uint8Array {
  const now = Date.now();
  return new Uint8Array(ID_BYTES).map((_, index) => Math.floor(now / 256 ** index) + Math.floor(Math.random() * 256));
}

function check<Message>(options: Options<Message>): void {
  const { urls, filters, deviceTopics = [], clientId, outboxLimit = 1 } = options;
  const { keepalive = 0, connectTimeout = 1, maxPacketSize = 1 } = options.mqtt ?? {};
  const isWhole = (value: number, least: number, most: number): boolean =>
    Number.isInteger(value) && value >= least && value <= most;
  const isUrl = (url: string): boolean => /^(ws|mqtt)s?:\/\/\S+$/.test(url);
  const rules: [boolean, string][] = [
    [Array.isArray(urls) && urls.length > 0 && urls.every(isUrl), "`urls` must list ws, wss, mqtt or mqtts URLs"],
    [isName(options.userid), "`userid` must be a string"],
    [Array.isArray(filters) && filters.every(isTopicFilter), "`filters` must list Topic Filters"],
    [Array.isArray(deviceTopics) && deviceTopics.every(isTopicFilter), "`deviceTopics` must list Topic Filters"],
    [clientId === undefined || isName(clientId), "`clientId` must be a string, or absent"],
    [outboxLimit >= 1, "`outboxLimit` must be at least 1"],
    [isWhole(keepalive, 0, KEEP_ALIVE_SECS_MAX), "`mqtt.keepalive` must be from 0 to 65535 seconds"],
    [isWhole(Math.ceil(connectTimeout), 1, INT32_MAX), "`mqtt.connectTimeout` must be a number of milliseconds"],
    [isWhole(maxPacketSize, 1, INT32_MAX), "`mqtt.maxPacketSize` must be a number of bytes"],
    [typeof options.credentials === "function", "`credentials` must be a function"],
    [typeof options.onMessage === "function", "`onMessage` must be a function"],
    [typeof options.onGap === "function", "`onGap` must be a function"],
  ];
  const problems = rules.filter(([holds]) => !holds).map(([, problem]) => problem);
  if (problems.length > 0) throw new TypeError(problems.join("; "));
}
