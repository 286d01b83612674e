// Gives the application one message at a time, and acknowledges each when the application has stored it.

import { backOff } from "./clock.js";
import { type Context, isBody } from "./context.js";
import { ClientError } from "./errors.js";
import type { Delivery } from "./link.js";

/** The link stops reading at this length. Only QoS 0 reaches it, because the Receive Maximum limits QoS 1. */
const WAITING_MAX = 1000;
const UTF8 = new TextDecoder();

export class Inbox<Message> {
  readonly #context: Context<Message>;
  #waiting: Delivery[] = [];
  #readOn: (() => void) | undefined;
  #isRunning = false;

  constructor(context: Context<Message>) {
    this.#context = context;
  }

  push(delivery: Delivery, readOn: () => void): void {
    // The broker repeats the messages of an earlier link.
    if (this.#waiting[0]?.ended.aborted) this.#waiting = [];
    this.#waiting.push(delivery);
    this.#readOn = readOn;
    if (!this.#isRunning) void this.#run();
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

  async #handle({ topic, payload, ended, acknowledge }: Delivery): Promise<void> {
    const { options, clock, report } = this.#context;
    if (ended.aborted) return;
    let message: Message;
    try {
      message = options.decode ? options.decode(payload, topic) : (decodeBody(payload) as Message);
    } catch (cause) {
      report(new ClientError("undecodable", `skipped a message on ${topic}`, { cause }));
      acknowledge();
      return;
    }
    for (let attempt = 1; !ended.aborted; attempt++) {
      try {
        await options.onMessage(message, { topic, attempt });
        acknowledge();
        return;
      } catch (cause) {
        report(new ClientError("handler", `onMessage failed for a message on ${topic}`, { cause }));
        await backOff(clock, attempt, ended);
      }
    }
  }
}

function decodeBody(payload: Uint8Array): unknown {
  let value: unknown;
  try {
    value = JSON.parse(UTF8.decode(payload));
  } catch {
    // The parser's own error would quote private text.
    throw new Error("the payload is not JSON");
  }
  if (!isBody(value)) throw new Error("the payload is not a JSON object");
  return value;
}
