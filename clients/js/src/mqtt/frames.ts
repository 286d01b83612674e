// Cuts a stream of bytes into packets. A read from a socket, and a WebSocket's message too, can end anywhere in a packet.

const LENGTH_BYTES_MAX = 4;
/** A browser cannot pause a WebSocket, so this much may arrive while the link does not read. */
const UNREAD_BYTES_MAX = 32 * 2 ** 20;

export interface Frame {
  /** The packet's type and flags. */
  firstByte: number;
  /** Everything after the Remaining Length. */
  body: Uint8Array;
}

export class Frames {
  readonly #maxPacketSize: number;
  #buffer: Uint8Array = new Uint8Array(0);
  /** The unread bytes are between these two offsets. */
  #start = 0;
  #end = 0;

  constructor(maxPacketSize: number) {
    this.#maxPacketSize = maxPacketSize;
  }

  /** After `next` has returned nothing, this means that a packet is incomplete. */
  get hasUnread(): boolean {
    return this.#end > this.#start;
  }

  /** Throws if too many bytes are unread. */
  push(chunk: Uint8Array): void {
    const unread = this.#buffer.subarray(this.#start, this.#end);
    const length = unread.length + chunk.length;
    if (length > this.#maxPacketSize + UNREAD_BYTES_MAX) throw new Error("too many messages wait for the app");
    if (unread.length === 0) {
      this.#replaceBuffer(chunk, length);
      return;
    }
    if (this.#end + chunk.length > this.#buffer.length) {
      // The spare room keeps the work linear for a large packet that arrives in small chunks.
      this.#replaceBuffer(new Uint8Array(2 * length), unread.length);
      this.#buffer.set(unread);
    }
    this.#buffer.set(chunk, this.#end);
    this.#end += chunk.length;
  }

  /** Returns the next packet once it is complete. Throws as soon as its header shows that it is too large. */
  next(): Frame | undefined {
    let remainingLength = 0;
    for (let index = 0; index < LENGTH_BYTES_MAX; index++) {
      const offset = this.#start + 1 + index;
      if (offset >= this.#end) return undefined;
      const byte = this.#buffer[offset] ?? 0;
      remainingLength |= (byte & 0x7f) << (7 * index);
      if (byte < 0x80) return this.#take(offset + 1, remainingLength);
    }
    throw new Error("the broker sent a malformed packet");
  }

  #take(bodyStart: number, bodyLength: number): Frame | undefined {
    const end = bodyStart + bodyLength;
    if (end - this.#start > this.#maxPacketSize) throw new Error("the broker sent a packet above `mqtt.maxPacketSize`");
    if (end > this.#end) return undefined;
    const firstByte = this.#buffer[this.#start] ?? 0;
    this.#start = end;
    return { firstByte, body: this.#buffer.subarray(bodyStart, end) };
  }

  #replaceBuffer(buffer: Uint8Array, filled: number): void {
    this.#buffer = buffer;
    this.#start = 0;
    this.#end = filled;
  }
}
