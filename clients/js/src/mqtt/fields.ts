// Reads the fields of one packet (MQTT 5.0 §1.5). Each method throws instead of reading beyond the packet's end.

import { toText } from "../bytes.js";
import { SUBSCRIPTION_IDENTIFIER } from "./packet-types.js";

// The identifiers of the properties by their type (§2.2.2.2). Strings and binary data have the same form.
const ONE_BYTE_PROPERTIES = [0x01, 0x17, 0x19, 0x24, 0x25, 0x28, 0x29, 0x2a];
const TWO_BYTE_PROPERTIES = [0x13, 0x21, 0x22, 0x23];
const FOUR_BYTE_PROPERTIES = [0x02, 0x11, 0x18, 0x27];
const STRING_PROPERTIES = [0x03, 0x08, 0x09, 0x12, 0x15, 0x16, 0x1a, 0x1c, 0x1f];
const USER_PROPERTY = 0x26;

/** The properties that are numbers, by their identifiers. The client needs no others. */
export type Properties = Map<number, number>;

export function malformed(): Error {
  return new Error("the broker sent a malformed packet");
}

export class Fields {
  readonly #bytes: Uint8Array;
  #offset = 0;

  constructor(bytes: Uint8Array) {
    this.#bytes = bytes;
  }

  get isAtEnd(): boolean {
    return this.#offset === this.#bytes.length;
  }

  byte(): number {
    const byte = this.#bytes[this.#offset++];
    if (byte === undefined) throw malformed();
    return byte;
  }

  twoBytes(): number {
    return this.byte() * 0x100 + this.byte();
  }

  packetId(): number {
    const packetId = this.twoBytes();
    if (packetId === 0) throw malformed();
    return packetId;
  }

  string(): string {
    return toText(this.#take(this.twoBytes()));
  }

  /** A copy, so that the app can keep it without the rest of the socket's buffer. */
  rest(): Uint8Array {
    return new Uint8Array(this.#take(this.#bytes.length - this.#offset));
  }

  properties(): Properties {
    const fields = new Fields(this.#take(this.#variableBytes()));
    const properties: Properties = new Map();
    while (!fields.isAtEnd) {
      const id = fields.byte();
      if (ONE_BYTE_PROPERTIES.includes(id)) properties.set(id, fields.byte());
      else if (TWO_BYTE_PROPERTIES.includes(id)) properties.set(id, fields.twoBytes());
      else if (FOUR_BYTE_PROPERTIES.includes(id)) properties.set(id, fields.twoBytes() * 0x10000 + fields.twoBytes());
      else if (id === SUBSCRIPTION_IDENTIFIER) properties.set(id, fields.#variableBytes());
      else if (STRING_PROPERTIES.includes(id)) fields.#skipStrings(1);
      else if (id === USER_PROPERTY) fields.#skipStrings(2);
      else throw malformed();
    }
    return properties;
  }

  #skipStrings(count: number): void {
    for (let skipped = 0; skipped < count; skipped++) this.#take(this.twoBytes());
  }

  #variableBytes(): number {
    let value = 0;
    for (const shift of [0, 7, 14, 21]) {
      const byte = this.byte();
      value |= (byte & 0x7f) << shift;
      if (byte < 0x80) return value;
    }
    throw malformed();
  }

  #take(length: number): Uint8Array {
    const start = this.#offset;
    this.#offset += length;
    if (this.#offset > this.#bytes.length) throw malformed();
    return this.#bytes.subarray(start, this.#offset);
  }
}
