// Converts between text and bytes. React Native has no `TextDecoder`, and Jest's jsdom has no `TextEncoder` either.

/** Engines limit the number of a call's arguments. */
const ARGUMENTS_MAX = 4096;
const encoder = typeof TextEncoder === "undefined" ? undefined : new TextEncoder();
const decoder = typeof TextDecoder === "undefined" ? undefined : new TextDecoder();

export function toBytes(data: Uint8Array | string): Uint8Array {
  if (typeof data !== "string") return data;
  // `unescape` turns each percent-encoded byte into one character.
  return encoder?.encode(data) ?? fromLatin1(unescape(encodeURIComponent(data)));
}

/** Invalid UTF-8 is replaced, or throws where there is no `TextDecoder`. */
export function toText(bytes: Uint8Array): string {
  return decoder?.decode(bytes) ?? decodeURIComponent(escape(toLatin1(bytes)));
}

/** Bytes whose `toString` works as that of a `Buffer` does. A plain Uint8Array would list its numbers. */
export class Payload extends Uint8Array {
  override toString(encoding = "utf8", start?: number, end?: number): string {
    const bytes = this.subarray(start, end);
    if (/^utf-?8$/i.test(encoding)) return toText(bytes);
    if (/^(latin1|binary|ascii)$/.test(encoding)) return toLatin1(bytes);
    if (encoding === "base64") return toBase64(bytes);
    if (encoding === "hex") return toHex(bytes);
    throw new TypeError(`the payload is no Buffer, and lacks the encoding ${encoding}`);
  }
}

export function toHex(bytes: Uint8Array): string {
  return Array.from(bytes, (byte) => byte.toString(16).padStart(2, "0")).join("");
}

export function toBase64(bytes: Uint8Array): string {
  return btoa(toLatin1(bytes));
}

export function fromBase64(text: string): Uint8Array {
  return fromLatin1(atob(text));
}

/** The bytes of an ArrayBuffer or of a view of one, without a copy. Any other value has none. */
export function bytesOf(value: unknown): Uint8Array | undefined {
  if (ArrayBuffer.isView(value)) return new Uint8Array(value.buffer, value.byteOffset, value.byteLength);
  return kindOf(value).endsWith("ArrayBuffer") ? new Uint8Array(value as ArrayBuffer) : undefined;
}

export function isBinary(value: unknown): boolean {
  return bytesOf(value) !== undefined || ["Blob", "File"].includes(kindOf(value));
}

/** Unlike `instanceof`, this also knows a value from another frame. */
function kindOf(value: unknown): string {
  return Object.prototype.toString.call(value).slice("[object ".length, -1);
}

function toLatin1(bytes: Uint8Array): string {
  let text = "";
  for (let start = 0; start < bytes.length; start += ARGUMENTS_MAX) {
    text += String.fromCharCode(...bytes.subarray(start, start + ARGUMENTS_MAX));
  }
  return text;
}

function fromLatin1(text: string): Uint8Array {
  return new Uint8Array(text.length).map((_, index) => text.charCodeAt(index));
}
