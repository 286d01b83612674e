// Has the application reload its history whenever the session's epoch differs from the stored one, or its mark is higher.

import { toText } from "./bytes.js";
import { backOff } from "./clock.js";
import type { Context } from "./context.js";
import type { Epochs } from "./epochs.js";
import { ClientError } from "./errors.js";
import type { Delivery, Link } from "./link.js";
import { TimeLimit } from "./time-limit.js";
import { Trigger } from "./waiting.js";

const RELOAD_FIRST_MS = 120_000;
const RELOAD_LONGEST_MS = 8 * 3_600_000;

export class Gaps {
  /** Fires when a mark may be due. */
  readonly changed = new Trigger();
  readonly #context: Context;
  readonly #epochs: Epochs;
  readonly #timeLimit: TimeLimit;
  /** The newest epoch. Each link brings the epoch again, so it ends with its link. */
  #latest: Delivery | undefined;
  /** The newest epoch that the storage is known to have. */
  #handled: Delivery | undefined;
  #isRunning = false;
  #failures = 0;

  constructor(context: Context, epochs: Epochs) {
    this.#context = context;
    this.#epochs = epochs;
    this.#timeLimit = new TimeLimit(context.clock, RELOAD_FIRST_MS, RELOAD_LONGEST_MS);
  }

  hasEpochFrom(link: Link): boolean {
    return this.#latest?.ended === link.ended;
  }

  isCaughtUp(link: Link): boolean {
    return this.#handled?.ended === link.ended && !this.#isReloading;
  }

  push(delivery: Delivery): void {
    this.#latest = delivery;
    if (!this.#isRunning) void this.#run();
  }

  /** The broker repeats the epoch after each new mark, which needs no reload. */
  get #isReloading(): boolean {
    const epochOf = (delivery?: Delivery): string | undefined => delivery?.payload.join();
    return epochOf(this.#latest) !== epochOf(this.#handled);
  }

  async #run(): Promise<void> {
    const { clock, work, report } = this.#context;
    this.#isRunning = true;
    while (this.#latest && this.#latest !== this.#handled && !this.#latest.ended.aborted && !work.closed.aborted) {
      const delivery = this.#latest;
      try {
        await this.#catchUp(delivery);
        this.#failures = 0;
      } catch (cause) {
        report(new ClientError("reload", "could not reload the history", { cause }));
        this.#failures += 1;
        await backOff(clock, this.#failures, delivery.ended);
      }
    }
    this.#isRunning = false;
  }

  /** Stores the epoch that has started the reload. A later one may be for a loss that this reload has missed. */
  async #catchUp(delivery: Delivery): Promise<void> {
    const { options, work } = this.#context;
    const { payload, subscriptionId: mark = 0, ended } = delivery;
    const epoch = toText(payload);
    const stored = await this.#epochs.read();
    if (epoch !== stored.epoch || mark > stored.mark) {
      // The user may have signed out meanwhile.
      if (ended.aborted || work.closed.aborted) return;
      await this.#timeLimit.run((signal) => work.track(Promise.resolve(options.onGap({ signal }))), work.closed);
      const updated = await this.#epochs.update((known) => ({ epoch, mark: Math.max(known.mark, mark) }), work.closed);
      if (!updated) return;
    }
    this.#handled = delivery;
    this.changed.fire();
  }
}
