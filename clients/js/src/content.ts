// A message of the outbox: what `send` accepts, and the text that the storage keeps.
//
// The text is a JSON object with `id`, `topic`, and either `body` or `bytes` in Base64. Releases have stored it, so it
// must stay readable.

import type { Body } from "./api.js";
import { bytesOf, fromBase64, isBinary, toBase64 } from "./bytes.js";
import { isBody, isName } from "./context.js";
import { ClientError } from "./errors.js";
import type { OutboxRecord } from "./storage.js";

/** If it has `bytes`, these are the payload, and the body is empty. */
export interface Content {
  body: Body;
  bytes?: Uint8Array;
}

export interface Entry extends Content, OutboxRecord {
  id: string;
  topic: string;
}

/** A copy of the app's value, as the storage would keep it. */
export function copyOf(given: object): Content {
  const bytes = bytesOf(given);
  if (bytes) return { body: {}, bytes: bytes.slice() };
  let body: unknown;
  try {
    body = JSON.parse(JSON.stringify(given, refuseBinary));
  } catch (cause) {
    throw cause instanceof ClientError
      ? cause
      : new ClientError("invalid", "the body must be a JSON object", { cause });
  }
  if (!isBody(body)) throw new ClientError("invalid", "the body must be a JSON object");
  return { body };
}

export function toData(id: string, topic: string, { body, bytes }: Content): string {
  return JSON.stringify(bytes ? { id, topic, bytes: toBase64(bytes) } : { id, topic, body });
}

/** A damaged record has no entry. */
export function toEntry({ position, data }: OutboxRecord): Entry | undefined {
  try {
    const { id, topic, body, bytes } = JSON.parse(data);
    if (!isName(id) || !isName(topic)) return undefined;
    if (typeof bytes === "string") return { position, data, id, topic, body: {}, bytes: fromBase64(bytes) };
    return isBody(body) ? { position, data, id, topic, body } : undefined;
  } catch {
    return undefined;
  }
}

/** JSON would silently turn such a value into `{}`, or into an object of numbers. A `toJSON` has already run. */
function refuseBinary(_key: string, value: unknown): unknown {
  if (typeof value === "object" && isBinary(value)) {
    throw new ClientError("invalid", "JSON cannot hold a binary value; send a Uint8Array as the whole message");
  }
  return value;
}
