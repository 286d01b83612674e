// Time and chance. The client takes both from a `Clock`, so that a test can simulate them.

const DELAY_MIN_MS = 500;
const DELAY_MAX_MS = 15_000;

export interface Clock {
  /** Milliseconds. The user cannot set this clock back. */
  now(): number;
  /** From 0 to below 1. */
  random(): number;
  /** Returns a function that cancels the timer. */
  after(ms: number, action: () => void): () => void;
}

export const systemClock: Clock = {
  now: () => performance.now(),
  random: () => Math.random(),
  after(ms, action) {
    const timer = setTimeout(action, ms);
    return () => clearTimeout(timer);
  },
};

/** Resolves to `undefined` as soon as one of the signals aborts. */
export function unlessAborted<Value>(promise: Promise<Value>, ...signals: AbortSignal[]): Promise<Value | undefined> {
  let stop = (): void => {};
  const outcome = new Promise<Value | undefined>((resolve, reject) => {
    stop = () => resolve(undefined);
    promise.then(resolve, reject);
  });
  for (const signal of signals) {
    if (signal.aborted) stop();
    signal.addEventListener("abort", stop);
  }
  return outcome.finally(() => {
    for (const signal of signals) signal.removeEventListener("abort", stop);
  });
}

/** Ends early when one of the signals aborts. */
export async function sleep(clock: Clock, ms: number, ...signals: AbortSignal[]): Promise<void> {
  let cancel = (): void => {};
  const elapsed = new Promise<void>((resolve) => {
    cancel = clock.after(ms, resolve);
  });
  await unlessAborted(elapsed, ...signals);
  cancel();
}

/** The delay after a number of failures in a row. It grows, and is random, so that devices do not return together. */
export function backOffMs(clock: Clock, failures: number): number {
  const longest = Math.min(DELAY_MIN_MS * 2 ** (failures - 1), DELAY_MAX_MS);
  return (longest * (1 + clock.random())) / 2;
}

export function backOff(clock: Clock, failures: number, ...signals: AbortSignal[]): Promise<void> {
  return sleep(clock, backOffMs(clock, failures), ...signals);
}
