// Publishes the outbox. Only one message is unconfirmed, because a refusal for a while would otherwise change the order.
//
// The broker discards a message that nobody subscribes to, for example before the backend's first start. Such a message
// stays in the outbox. The later ones of its topic wait behind it, and other topics go on. The broker gives the same
// response if only the sender's own devices have got the message, so the app must name the topics that no backend reads.

import { backOff, backOffMs, sleep, unlessAborted } from "./clock.js";
import { type Content, copyOf, type Entry } from "./content.js";
import { type Context, isName, randomId } from "./context.js";
import { ClientError } from "./errors.js";
import { FIRST_FAILURE_CODE, type Link, TEMPORARY_CODES } from "./link.js";
import { Outbox } from "./outbox.js";
import { matches } from "./packets.js";
import { payloadOf } from "./payload.js";

/** An idle client looks this often for the messages of a tab that was closed. */
const REFRESH_MS = 5000;
/** `cancel` waits this long for the outcome of a message that another tab has in flight. */
const OTHER_TAB_MS = 10_000;
const NO_MATCHING_SUBSCRIBERS = 0x10;
/** The Reason Codes with which the broker closes the connection because of one packet. */
const BAD_PACKET_CODES = [0x81, 0x82, 0x90, 0x95, 0x99];
/** A transient message has a Message Expiry Interval in place of a Packet Identifier. */
const TRANSIENT_EXTRA_BYTES = 3;

type Verdict = "sent" | "later" | "unheard" | ClientError;

export class Sender {
  readonly #context: Context;
  #openedOutbox: Outbox | undefined;
  #link: Link | undefined;
  /** Unknown before the first connection. */
  #maxPacketSize = Number.POSITIVE_INFINITY;
  /** The entry that was in flight when a link ended, and the Reason Code of that end. */
  #interrupted: { entry: Entry; endCode: number | undefined } | undefined;
  #inFlight: { entry: Entry; outcome: Promise<unknown> } | undefined;
  /** The entries that nobody has subscribed to, each with the time of its next attempt. */
  readonly #unheard = new WeakMap<Entry, { attempts: number; retryAt: number }>();
  /** The entries that `cancel` is removing. */
  readonly #withheld = new Set<Entry>();

  constructor(context: Context) {
    this.#context = context;
  }

  /** The first call reads the storage, and reports its messages as pending. */
  open(): Outbox {
    this.#openedOutbox ??= new Outbox(this.#context);
    return this.#openedOutbox;
  }

  close(): void {
    // A program may call `close` right after `send`, before the loop in `run` has woken. The message stays in the storage.
    const entry = this.#link && !this.#inFlight ? this.#next().entry : undefined;
    if (this.#link && entry) void this.#publish(this.#link, entry);
    this.#link = undefined;
    this.#openedOutbox?.tabs.close();
  }

  clear(): Promise<void> {
    const outbox = this.open();
    this.close();
    return outbox.clear();
  }

  async send(topic: string, given: object): Promise<string> {
    const content = copyOf(given);
    const id = content.body.id ?? randomId();
    if (!isName(id)) throw new ClientError("invalid", "the body's `id` must be a string");
    if (!content.bytes) content.body.id = id;
    this.#encode(topic, content);
    await this.open().add(id, topic, content);
    return id;
  }

  sendTransient(topic: string, given: object): void {
    const payload = this.#encode(topic, copyOf(given), TRANSIENT_EXTRA_BYTES);
    this.#link?.publishTransient(topic, payload);
  }

  async cancel(id: string): Promise<boolean> {
    const outbox = this.open();
    await outbox.refresh();
    const entries = outbox.entries.filter((entry) => entry.id === id && !this.#withheld.has(entry));
    for (const entry of entries) this.#withheld.add(entry);
    try {
      // Only the broker's response, or the end of the link, tells whether it is too late for a message in flight.
      if (this.#inFlight && entries.includes(this.#inFlight.entry)) await this.#inFlight.outcome;
      for (const entry of entries) await this.#awaitOtherTab(entry);
      const pending = entries.filter((entry) => outbox.entries.includes(entry));
      for (const entry of pending) await outbox.cancel(entry);
      return pending.length > 0;
    } finally {
      for (const entry of entries) this.#withheld.delete(entry);
      outbox.changed.fire();
    }
  }

  /** Resolves when no message can be published now, or one of the signals aborts. */
  async flush(...signals: AbortSignal[]): Promise<void> {
    const outbox = this.open();
    // The app need not have awaited its calls of `send`.
    await unlessAborted(outbox.stored(), ...signals);
    while (this.#next().entry && !signals.some((signal) => signal.aborted)) await outbox.changed.next(...signals);
  }

  /** Runs until the link ends or the client is closed. */
  async run(link: Link, maxPacketSize: number): Promise<void> {
    const { clock, work } = this.#context;
    const outbox = this.open();
    this.#link = link;
    this.#maxPacketSize = maxPacketSize;
    let failures = 0;
    while (!link.ended.aborted && !work.closed.aborted) {
      const { entry } = this.#next();
      if (!entry) {
        await this.#idle(link);
      } else if (outbox.tabs.waitMs(entry) > 0) {
        await sleep(clock, outbox.tabs.waitMs(entry), link.ended, outbox.changed.signal);
      } else {
        const outcome = this.#attempt(link, entry);
        this.#inFlight = { entry, outcome };
        const { isDeferred, settled } = await outcome;
        if (this.#inFlight?.outcome === outcome) this.#inFlight = undefined;
        failures = isDeferred ? failures + 1 : 0;
        await (isDeferred ? backOff(clock, failures, link.ended) : settled);
      }
    }
  }

  async #awaitOtherTab(entry: Entry): Promise<void> {
    const { clock, work } = this.#context;
    const outbox = this.open();
    const deadline = clock.now() + OTHER_TAB_MS;
    while (outbox.entries.includes(entry) && !work.closed.aborted) {
      const waitMs = Math.min(outbox.tabs.claimedMs(entry), deadline - clock.now());
      if (waitMs <= 0) return;
      await sleep(clock, waitMs, work.closed, outbox.changed.signal);
    }
  }

  /** The oldest entry whose topic does not wait. If there is none, `waitMs` tells when to look again. */
  #next(): { entry?: Entry; waitMs: number } {
    const now = this.#context.clock.now();
    const waitingTopics = new Set<string>();
    let waitMs = REFRESH_MS;
    for (const entry of this.open().entries) {
      if (waitingTopics.has(entry.topic)) continue;
      // The removal of a withheld entry may fail, so it keeps its place.
      if (this.#withheld.has(entry)) break;
      const retryAt = this.#unheard.get(entry)?.retryAt ?? now;
      if (retryAt <= now) return { entry, waitMs: 0 };
      waitingTopics.add(entry.topic);
      waitMs = Math.min(waitMs, retryAt - now);
    }
    return { waitMs };
  }

  async #idle(link: Link): Promise<void> {
    const outbox = this.open();
    await outbox.refresh();
    const { entry, waitMs } = this.#next();
    if (!entry) await sleep(this.#context.clock, waitMs, link.ended, outbox.changed.signal);
  }

  /** Resolves when the outbox reflects the broker's response. `settled` also waits for the app and the storage. */
  async #attempt(link: Link, entry: Entry): Promise<{ isDeferred: boolean; settled?: Promise<void> }> {
    const { clock } = this.#context;
    const outbox = this.open();
    const verdict = await outbox.tabs.claim(entry, () => this.#publish(link, entry));
    if (verdict !== "later" && verdict !== "unheard") {
      return { isDeferred: false, settled: outbox.settle(entry, verdict === "sent" ? undefined : verdict) };
    }
    outbox.tabs.tell("released", entry);
    if (verdict === "later") return { isDeferred: true };
    const attempts = (this.#unheard.get(entry)?.attempts ?? 0) + 1;
    this.#unheard.set(entry, { attempts, retryAt: clock.now() + backOffMs(clock, attempts) });
    outbox.changed.fire();
    return { isDeferred: false };
  }

  async #publish(link: Link, entry: Entry): Promise<Verdict> {
    const { options, report } = this.#context;
    let payload: Uint8Array;
    try {
      payload = this.#encode(entry.topic, entry);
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
    const isForDevices = options.deviceTopics?.some((filter) => matches(filter, entry.topic));
    if (reasonCode === NO_MATCHING_SUBSCRIBERS && !isForDevices) {
      const reason = `no backend subscribes to ${entry.topic}, and deviceTopics lacks it`;
      report(new ClientError("publish", `a message waits, because ${reason}`, { reasonCode }));
      return "unheard";
    }
    if (reasonCode < FIRST_FAILURE_CODE) return "sent";
    if (!TEMPORARY_CODES.includes(reasonCode)) {
      return new ClientError("publish", "the broker refused the message", { reasonCode });
    }
    report(new ClientError("publish", "the broker cannot take a message now", { reasonCode }));
    return "later";
  }

  #encode(topic: string, content: Content, extraBytes = 0): Uint8Array {
    return payloadOf(this.#context.options, topic, content, { maxPacketSize: this.#maxPacketSize, extraBytes });
  }
}
