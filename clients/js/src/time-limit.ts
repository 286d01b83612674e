// Limits the time for a callback of the application, because a request on a lost network may never end.

import { type Clock, unlessAborted } from "./clock.js";

/** The limit doubles with each timeout since the last success, so that a slow callback succeeds too. */
export class TimeLimit {
  readonly #clock: Clock;
  readonly #firstMs: number;
  readonly #longestMs: number;
  #ms: number;

  constructor(clock: Clock, firstMs: number, longestMs: number) {
    this.#clock = clock;
    this.#firstMs = firstMs;
    this.#longestMs = longestMs;
    this.#ms = firstMs;
  }

  /** Rejects once the callback's signal has aborted. A later result is ignored, because the callback may have given up. */
  async run<Value>(callback: (signal: AbortSignal) => Value | Promise<Value>, stop: AbortSignal): Promise<Value> {
    const call = new AbortController();
    // React Native's signals have no `reason`.
    let reason = new Error("the client has stopped");
    const cancel = this.#clock.after(this.#ms, () => {
      reason = new Error(`no result within ${this.#ms / 1000} s`);
      call.abort(reason);
      this.#ms = Math.min(2 * this.#ms, this.#longestMs);
    });
    const abort = (): void => call.abort();
    stop.addEventListener("abort", abort);
    try {
      const value = await unlessAborted(Promise.resolve(callback(call.signal)), call.signal);
      if (call.signal.aborted) throw reason;
      this.#ms = this.#firstMs;
      return value as Value;
    } finally {
      cancel();
      stop.removeEventListener("abort", abort);
    }
  }
}
