// What all parts of a client share: its checked options, its clock, and the way to report a failure.

import type { Body, Options } from "./api.js";
import type { Clock } from "./clock.js";
import type { ClientError } from "./errors.js";
import { indexedDbStorage } from "./indexeddb.js";
import { isTopicFilter } from "./packets.js";
import type { ClientStorage } from "./storage.js";

export interface Context<Message = unknown> {
  options: Options<Message>;
  clock: Clock;
  storage: ClientStorage;
  /** Never throws. */
  report(error: ClientError): void;
}

export function createContext<Message>(options: Options<Message>, clock: Clock): Context<Message> {
  check(options);
  return {
    options,
    clock,
    storage: options.storage ?? indexedDbStorage(),
    report(error) {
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

/** A page without TLS has no `crypto.randomUUID`. */
export function randomId(): string {
  const bytes = crypto.getRandomValues(new Uint8Array(16));
  return Array.from(bytes, (byte) => byte.toString(16).padStart(2, "0")).join("");
}

function check<Message>(options: Options<Message>): void {
  const { urls, filters, clientId, outboxLimit = 1 } = options;
  const isUrl = (url: string): boolean => /^(ws|mqtt)s?:\/\/\S+$/.test(url);
  const rules: [boolean, string][] = [
    [Array.isArray(urls) && urls.length > 0 && urls.every(isUrl), "`urls` must list ws, wss, mqtt or mqtts URLs"],
    [isName(options.userid), "`userid` must be a string"],
    [Array.isArray(filters) && filters.every(isTopicFilter), "`filters` must list Topic Filters"],
    [clientId === undefined || isName(clientId), "`clientId` must be a string, or absent"],
    [outboxLimit >= 1, "`outboxLimit` must be at least 1"],
    [typeof options.credentials === "function", "`credentials` must be a function"],
    [typeof options.onMessage === "function", "`onMessage` must be a function"],
    [typeof options.onGap === "function", "`onGap` must be a function"],
  ];
  const problems = rules.filter(([holds]) => !holds).map(([, problem]) => problem);
  if (problems.length > 0) throw new TypeError(problems.join("; "));
}
