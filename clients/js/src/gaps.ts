// Has the application reload its history whenever the session's epoch differs from the stored one.

import { backOff } from "./clock.js";
import type { Context } from "./context.js";
import { ClientError } from "./errors.js";
import type { Delivery } from "./link.js";
import { type ClientStorage, memoryStorage } from "./storage.js";
import { TimeLimit } from "./time-limit.js";

export const EPOCH_TOPIC = "$session/epoch";
const RELOAD_FIRST_MS = 120_000;
const RELOAD_LONGEST_MS = 8 * 3_600_000;

export class Gaps {
  readonly #context: Context;
  readonly #storage: ClientStorage;
  readonly #timeLimit: TimeLimit;
  readonly #closed = new AbortController();
  /** The newest epoch, until it is stored. Each link brings the epoch again, so it ends with its link. */
  #latest: Delivery | undefined;
  #isRunning = false;
  #failures = 0;

  constructor(context: Context) {
    this.#context = context;
    // A tab's session ends with the tab, and the other tabs have other epochs.
    this.#storage = context.options.clientId === undefined ? memoryStorage() : context.storage;
    this.#timeLimit = new TimeLimit(context.clock, RELOAD_FIRST_MS, RELOAD_LONGEST_MS);
  }

  /** Aborts a reload. */
  close(): void {
    this.#closed.abort();
  }

  push(delivery: Delivery): void {
    this.#latest = delivery;
    if (!this.#isRunning) void this.#run();
  }

  async #run(): Promise<void> {
    const { clock, report } = this.#context;
    this.#isRunning = true;
    while (this.#latest && !this.#latest.ended.aborted) {
      const delivery = this.#latest;
      try {
        await this.#catchUp(delivery);
        if (this.#latest === delivery) this.#latest = undefined;
        this.#failures = 0;
      } catch (cause) {
        if (this.#closed.signal.aborted) break;
        report(new ClientError("reload", "could not reload the history", { cause }));
        this.#failures += 1;
        await backOff(clock, this.#failures, delivery.ended);
      }
    }
    this.#isRunning = false;
  }

  /** Stores the epoch that has started the reload. A later one may be for a loss that this reload has missed. */
  async #catchUp({ payload, ended }: Delivery): Promise<void> {
    const { options } = this.#context;
    const epoch = new TextDecoder().decode(payload);
    const stored = await this.#storage.getEpoch(options.userid);
    // The user may have signed out meanwhile.
    if (epoch === stored || ended.aborted) return;
    await this.#timeLimit.run((signal) => options.onGap({ signal }), this.#closed.signal);
    await this.#storage.setEpoch(options.userid, epoch);
  }
}
