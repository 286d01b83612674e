// Gives the application one message at a time, and acknowledges each when the application has stored it.

import { Payload, toText } from "./bytes.js";
import { backOff } from "./clock.js";
import { type Context, isBody } from "./context.js";
import { ClientError } from "./errors.js";
import type { Delivery } from "./link.js";

/** The link stops reading at this length. Only QoS 0 reaches it, because the Receive Maximum limits QoS 1. */
const WAITING_MAX = 1000;

export class Inbox<Message> {
  readonly #context: Context<Message>;
  readonly #onAcknowledged: () => void;
  #waiting: Delivery[] = [];
  #readOn: (() => void) | undefined;
  #isRunning = false;

  /** `onAcknowledged` is called for each message that the broker will not repeat. */
  constructor(context: Context<Message>, onAcknowledged: () => void) {
    this.#context = context;
    this.#onAcknowledged = onAcknowledged;
  }

  push(delivery: Delivery, readOn: () => void): void {
    // The broker repeats the messages of an earlier link.
    if (this.#waiting[0]?.ended.aborted) this.#waiting = [];
    this.#waiting.push(delivery);
    this.#readOn = readOn;
    if (!this.#isRunning) void this.#context.work.track(this.#run());
    this.#readOnIfRoom();
  }

  async #run(): Promise<void> {
    this.#isRunning = true;
    for (let delivery = this.#waiting.shift(); delivery; delivery = this.#waiting.shift()) {
      const handled = this.#handle(delivery);
      this.#readOnIfRoom();
      await handled;
    }
    this.#isRunning = false;
  }

  #readOnIfRoom(): void {
    if (this.#waiting.length >= WAITING_MAX) return;
    const readOn = this.#readOn;
    this.#readOn = undefined;
    readOn?.();
  }

  async #handle(delivery: Delivery): Promise<void> {
    const { options, clock, work, report } = this.#context;
    const { topic, payload, ended } = delivery;
    const isOver = (): boolean => ended.aborted || work.closed.aborted;
    if (isOver()) return;
    let message: Message;
    try {
      message = options.decode
        ? await options.decode(new Payload(payload.buffer as ArrayBuffer, payload.byteOffset, payload.length), topic)
        : (decodeBody(payload) as Message);
    } catch (cause) {
      // The app may have dropped its keys at `close`. Its next client gets the message again.
      if (isOver()) return;
      report(new ClientError("undecodable", `skipped a message on ${topic}`, { cause }));
      this.#acknowledge(delivery);
      return;
    }
    for (let attempt = 1; !isOver(); attempt++) {
      try {
        await options.onMessage(message, { topic, attempt });
        this.#acknowledge(delivery);
        return;
      } catch (cause) {
        report(new ClientError("handler", `onMessage failed for a message on ${topic}`, { cause }));
        await backOff(clock, attempt, ended, work.closed);
      }
    }
  }

  #acknowledge({ qos, acknowledge }: Delivery): void {
    acknowledge();
    if (qos > 0) this.#onAcknowledged();
  }
}

function decodeBody(payload: Uint8Array): unknown {
  let value: unknown;
  try {
    value = JSON.parse(toText(payload));
  } catch {
    // The parser's own error would quote private text.
    throw new Error("the payload is not JSON");
  }
  if (!isBody(value)) throw new Error("the payload is not a JSON object");
  return value;
}
