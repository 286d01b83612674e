// Simulated time and chance. A seed replays a run exactly.

import assert from "node:assert/strict";
import { setImmediate as settle } from "node:timers/promises";

export class Simulation {
  now = 0;
  /** The probability of each failure of a callback or of the storage. */
  failureRate = 0;
  #state;
  /** By time, and then in the order of their creation. */
  #timers = [];
  #violations = [];

  constructor(seed) {
    this.#state = Math.imul(seed, 0x9e3779b1) || 1;
  }

  /** From 0 to below 1, by a xorshift generator. */
  random() {
    this.#state ^= this.#state << 13;
    this.#state ^= this.#state >>> 17;
    this.#state ^= this.#state << 5;
    return (this.#state >>> 0) / 2 ** 32;
  }

  pick(choices) {
    return choices[Math.floor(this.random() * choices.length)];
  }

  fails() {
    return this.random() < this.failureRate;
  }

  /** Milliseconds for some work. While things fail, some work outlasts a reconnect. */
  duration() {
    return this.random() * (this.fails() ? 3000 : 20);
  }

  /** Returns a function that cancels the timer. */
  at(time, action) {
    const timer = { time, action };
    this.#timers.splice(this.#timers.findLastIndex((other) => other.time <= time) + 1, 0, timer);
    return () => {
      this.#timers = this.#timers.filter((other) => other !== timer);
    };
  }

  after(ms, action) {
    return this.at(this.now + ms, action);
  }

  /** The client catches the errors of its callbacks, so `run` throws a violation for them. */
  check(holds, violation) {
    if (!holds) this.#violations.push(`at ${Math.round(this.now)} ms: ${violation}`);
  }

  async run(ms) {
    const end = this.now + ms;
    for (;;) {
      await settle();
      assert.deepEqual(this.#violations, []);
      if (!(this.#timers[0]?.time <= end)) break;
      const { time, action } = this.#timers.shift();
      this.now = time;
      action();
    }
    this.now = end;
  }
}
