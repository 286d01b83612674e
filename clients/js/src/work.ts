// The callbacks and writes that are under way. An app clears its data after `close`, so `close` waits for them.

import { type Clock, sleep } from "./clock.js";

/** A callback may hang, or may itself await `close`. */
const CLOSE_WAIT_MS = 2000;

export class Work {
  readonly #close = new AbortController();
  /** No callback may start once this has aborted. */
  readonly closed = this.#close.signal;
  readonly #ended = new AbortController();
  #running = 0;

  track<Value>(promise: Promise<Value>): Promise<Value> {
    const forget = (): void => {
      this.#running -= 1;
      if (this.#running === 0 && this.closed.aborted) this.#ended.abort();
    };
    this.#running += 1;
    promise.then(forget, forget);
    return promise;
  }

  async close(clock: Clock): Promise<void> {
    this.#close.abort();
    // A callback that calls `close` is tracked only when it returns its promise.
    await Promise.resolve();
    if (this.#running > 0) await sleep(clock, CLOSE_WAIT_MS, this.#ended.signal);
  }
}
