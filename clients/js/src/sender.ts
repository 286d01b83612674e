// Publishes the outbox. Only its head is unconfirmed, because a refusal for a while would otherwise change the order.

import type { Body } from "./api.js";
import { backOff, sleep } from "./clock.js";
import { type Context, isBody, isName, randomId } from "./context.js";
import { ClientError } from "./errors.js";
import { FIRST_FAILURE_CODE, type Link, TEMPORARY_CODES } from "./link.js";
import { type Entry, Outbox } from "./outbox.js";
import { isTopicName, publishSize, toBytes } from "./packets.js";

/** An idle client looks this often for the messages of a tab that was closed. */
const REFRESH_MS = 5000;
/** The Reason Codes with which the broker closes the connection because of one packet. */
const BAD_PACKET_CODES = [0x81, 0x82, 0x90, 0x95, 0x99];
/** A transient message has a Message Expiry Interval in place of a Packet Identifier. */
const TRANSIENT_EXTRA_BYTES = 3;

type Verdict = "sent" | "later" | ClientError;

export class Sender {
  readonly #context: Context;
  readonly #outbox: Outbox;
  #link: Link | undefined;
  /** Unknown before the first connection. */
  #maxPacketSize = Number.POSITIVE_INFINITY;
  /** The entry that was in flight when a link ended, and the Reason Code of that end. */
  #interrupted: { entry: Entry; endCode: number | undefined } | undefined;

  constructor(context: Context) {
    this.#context = context;
    this.#outbox = new Outbox(context);
  }

  async send(topic: string, given: object): Promise<string> {
    const body = copyOf(given);
    body.id ??= randomId();
    if (!isName(body.id)) throw new ClientError("invalid", "the body's `id` must be a string");
    this.#encode(topic, body);
    await this.#outbox.add(body.id, topic, body);
    return body.id;
  }

  sendTransient(topic: string, given: object): void {
    const payload = this.#encode(topic, copyOf(given), TRANSIENT_EXTRA_BYTES);
    this.#link?.publishTransient(topic, payload);
  }

  /** Runs until the link ends. */
  async run(link: Link, maxPacketSize: number): Promise<void> {
    const { clock } = this.#context;
    const outbox = this.#outbox;
    this.#link = link;
    this.#maxPacketSize = maxPacketSize;
    let failures = 0;
    while (!link.ended.aborted) {
      if (!outbox.head) {
        await outbox.refresh();
        if (!outbox.head) await sleep(clock, REFRESH_MS, link.ended, outbox.grown);
        continue;
      }
      const verdict = await this.#publish(link, outbox.head);
      if (verdict === "later") {
        failures += 1;
        await backOff(clock, failures, link.ended);
      } else {
        failures = 0;
        await outbox.settle(verdict === "sent" ? undefined : verdict);
      }
    }
  }

  async #publish(link: Link, entry: Entry): Promise<Verdict> {
    let payload: Uint8Array;
    try {
      payload = this.#encode(entry.topic, entry.body);
    } catch (error) {
      return error as ClientError;
    }
    const earlier = this.#interrupted?.entry === entry ? this.#interrupted : undefined;
    // The broker may disconnect a client for a forbidden message, but responds to its repeat.
    const reasonCode = await link.publish(entry.topic, payload, earlier !== undefined);
    if (reasonCode === undefined) {
      const { endCode } = link;
      this.#interrupted = { entry, endCode };
      // The first time, another packet may have been the cause.
      const isCause = endCode !== undefined && BAD_PACKET_CODES.includes(endCode) && endCode === earlier?.endCode;
      return isCause ? new ClientError("publish", "the broker refused the message", { reasonCode: endCode }) : "later";
    }
    if (reasonCode < FIRST_FAILURE_CODE) return "sent";
    if (!TEMPORARY_CODES.includes(reasonCode)) {
      return new ClientError("publish", "the broker refused the message", { reasonCode });
    }
    this.#context.report(new ClientError("publish", "the broker cannot take a message now", { reasonCode }));
    return "later";
  }

  /** Throws only a `ClientError`. */
  #encode(topic: string, body: Body, extraBytes = 0): Uint8Array {
    const { options } = this.#context;
    if (!isTopicName(topic)) throw new ClientError("invalid", "the topic is no valid Topic Name");
    let payload: Uint8Array;
    try {
      payload = toBytes(options.encode ? options.encode(body, topic) : JSON.stringify(body));
    } catch (cause) {
      throw new ClientError("invalid", "could not encode the message", { cause });
    }
    if (!ArrayBuffer.isView(payload)) throw new ClientError("invalid", "`encode` must return a string or a Uint8Array");
    const size = publishSize(topic, payload, extraBytes);
    if (size > this.#maxPacketSize) {
      throw new ClientError("too-large", `the message has ${size} bytes, and the broker takes ${this.#maxPacketSize}`);
    }
    return payload;
  }
}

/** The body as the outbox would store it. */
function copyOf(body: object): Body {
  let copy: unknown;
  try {
    copy = JSON.parse(JSON.stringify(body));
  } catch (cause) {
    throw new ClientError("invalid", "the body must be a JSON object", { cause });
  }
  if (!isBody(copy)) throw new ClientError("invalid", "the body must be a JSON object");
  return copy;
}
