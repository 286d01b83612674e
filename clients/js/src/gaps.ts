// Has the application reload its history whenever the session's epoch differs from the stored one.

import { backOff, withTimeout } from "./clock.js";
import type { Context } from "./context.js";
import { ClientError } from "./errors.js";
import type { Delivery } from "./link.js";
import { type ClientStorage, memoryStorage } from "./storage.js";

export const EPOCH_TOPIC = "$session/epoch";
/** A request on a lost network may never end. The limit doubles with each failure, so that a slow reload succeeds too. */
const RELOAD_TIMEOUT_MS = 120_000;
const DOUBLINGS_MAX = 8;

export class Gaps {
  readonly #context: Context;
  readonly #storage: ClientStorage;
  /** The newest epoch, until it is stored. Each link brings the epoch again, so it ends with its link. */
  #latest: Delivery | undefined;
  #isRunning = false;
  #failures = 0;

  constructor(context: Context) {
    this.#context = context;
    // A tab's session ends with the tab, and the other tabs have other epochs.
    this.#storage = context.options.clientId === undefined ? memoryStorage() : context.storage;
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
        await this.#catchUp(delivery, RELOAD_TIMEOUT_MS * 2 ** Math.min(this.#failures, DOUBLINGS_MAX));
        if (this.#latest === delivery) this.#latest = undefined;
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
  async #catchUp({ payload, ended }: Delivery, timeoutMs: number): Promise<void> {
    const { options, clock } = this.#context;
    const epoch = new TextDecoder().decode(payload);
    const stored = await this.#storage.getEpoch(options.userid);
    // The user may have signed out meanwhile.
    if (epoch === stored || ended.aborted) return;
    await withTimeout(clock, timeoutMs, Promise.resolve(options.onGap()));
    await this.#storage.setEpoch(options.userid, epoch);
  }
}
