// Two ways in which the parts of a client wait for each other.

import { unlessAborted } from "./clock.js";

/** Wakes the loops that wait for a change. */
export class Trigger {
  #controller = new AbortController();

  /** Aborts at the next `fire`. */
  get signal(): AbortSignal {
    return this.#controller.signal;
  }

  /** Resolves at the next `fire`, or when one of the signals aborts. */
  next(...signals: AbortSignal[]): Promise<void> {
    return unlessAborted(new Promise<void>(() => {}), this.signal, ...signals);
  }

  fire(): void {
    const controller = this.#controller;
    this.#controller = new AbortController();
    controller.abort();
  }
}

/** Runs operations one at a time, in the order of the calls. */
export class Turns {
  #tail: Promise<unknown> = Promise.resolve();

  run<Value>(operation: () => Promise<Value>): Promise<Value> {
    const result = this.#tail.then(operation);
    // The caller gets the failure.
    this.#tail = result.catch(() => {});
    return result;
  }
}
