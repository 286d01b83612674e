// Lets a copy of the storage learn that it is out of date.
//
// A new phone that starts from the old one's backup has the same client id and epoch. The broker has lost nothing, so
// the epoch stays, but the messages that the old phone has acknowledged since the backup never reach the new one.
//
// So a device that acknowledges messages raises a counter, the mark: first in its storage, and then in its session.
// The session keeps the mark as the Subscription Identifier of `$session/epoch`, and shows it with each epoch. A mark
// above the stored one is a gap. For example, the backup has the mark 7, and the old phone raises the session's to 8.

import { sleep } from "./clock.js";
import type { Context } from "./context.js";
import { EPOCH_TOPIC, type Epochs } from "./epochs.js";
import { ClientError } from "./errors.js";
import type { Gaps } from "./gaps.js";
import { FIRST_FAILURE_CODE, type Link } from "./link.js";

/** Each mark costs a write in the broker. A link raises it at its first message, at this interval, and at its end. */
const INTERVAL_MS = 60_000;
/** The highest Subscription Identifier. */
const MARK_MAX = 268_435_455;

export class Marks {
  readonly #context: Context;
  readonly #epochs: Epochs;
  readonly #gaps: Gaps;
  /** The latest link that can carry a mark. */
  #link: Link | undefined;
  /** Whether the device has acknowledged a message since its latest mark. */
  #isDue = false;
  #raising: Promise<void> = Promise.resolve();

  constructor(context: Context, epochs: Epochs, gaps: Gaps) {
    this.#context = context;
    this.#epochs = epochs;
    this.#gaps = gaps;
  }

  noteAcknowledgement(): void {
    if (this.#isDue) return;
    this.#isDue = true;
    this.#gaps.changed.fire();
  }

  /** Runs until the link ends. */
  async run(link: Link): Promise<void> {
    this.#link = link;
    while (!link.ended.aborted) {
      if (this.#mayRaise(link)) {
        this.#raising = this.#raise(link);
        await this.#raising;
        await sleep(this.#context.clock, INTERVAL_MS, link.ended);
      } else {
        await this.#gaps.changed.next(link.ended);
      }
    }
  }

  /** Call it before a disconnect. */
  async flush(link: Link): Promise<void> {
    await this.#raising;
    if (link === this.#link && this.#mayRaise(link)) await this.#raise(link);
  }

  /** A higher mark in the storage would hide a gap whose reload has not ended. */
  #mayRaise(link: Link): boolean {
    return this.#isDue && this.#gaps.isCaughtUp(link);
  }

  async #raise(link: Link): Promise<void> {
    this.#isDue = false;
    let reasonCode: number | undefined;
    try {
      const known = await this.#epochs.update(
        ({ epoch, mark }) => ({ epoch, mark: (mark % MARK_MAX) + 1 }),
        link.ended,
      );
      if (known) reasonCode = (await link.subscribe([EPOCH_TOPIC], known.mark))?.[0];
    } catch (cause) {
      this.#context.report(new ClientError("storage", "could not store the epoch", { cause }));
    }
    if (reasonCode === undefined || reasonCode >= FIRST_FAILURE_CODE) this.#isDue = true;
  }
}
