// Follows the nodes' samples of the last hour, and adds them up for the cluster.

import { call } from "./api.js";

const HOUR_MS = 3_600_000;
/** A node whose latest sample is older than this many intervals counts as down. */
const MISSED_MAX = 2;

/** Returns a function that loads the whole hour. After its first call, it requests only new samples. */
export function follow() {
  /** @type {Map<number, Schemas["Sample"][]>} */
  const known = new Map();
  return async () => {
    const ends = [...known.values()].map((samples) => samples.at(-1)?.at ?? 0);
    const since = ends.length ? Math.min(...ends) : 0;
    const response = await call("GET stats/history", { query: { since: String(since) } });
    for (const { id, samples } of response.nodes) {
      const older = (known.get(id) ?? []).filter(({ at }) => at < (samples[0]?.at ?? Infinity));
      known.set(id, [...older, ...samples]);
    }
    const end = Math.max(0, ...[...known.values()].map((samples) => samples.at(-1)?.at ?? 0));
    for (const [id, samples] of known) {
      const recent = samples.filter(({ at }) => at >= end - HOUR_MS);
      if (recent.length) known.set(id, recent);
      else known.delete(id);
    }
    return { ...response, nodes: [...known].map(([id, samples]) => ({ id, samples })) };
  };
}

/**
 * The cluster's values at each time. Nodes sample a moment apart, so a node's latest sample stands in for a missing one.
 * @param {Schemas["History"]} history
 */
export function totals({ nodes, interval_secs }) {
  const byTime = nodes.map(({ samples }) => new Map(withRates(samples).map((sample) => [sample.at, sample])));
  const times = [...new Set(byTime.flatMap((samples) => [...samples.keys()]))].sort((a, b) => a - b);
  const delays = Array.from({ length: MISSED_MAX + 1 }, (_, missed) => missed * interval_secs * 1000);
  return times.map((at) => {
    const current = byTime.flatMap((samples) => delays.map((delay) => samples.get(at - delay)).find(Boolean) ?? []);
    const sum = (/** @type {keyof Schemas["Sample"]} */ key) =>
      current.reduce((total, sample) => total + (sample[key] ?? 0), 0);
    // Every node reports these for the whole cluster.
    const shared = (/** @type {keyof Schemas["Sample"]} */ key) =>
      current.find((sample) => sample.at === at)?.[key] ?? 0;
    const free = current.flatMap((sample) => sample.disk_free_bytes ?? []);
    const largest = (/** @type {keyof Schemas["Sample"]} */ key) =>
      Math.max(...current.map((sample) => sample[key] ?? 0));
    return {
      at,
      connections: sum("connections"),
      received: sum("received"),
      sent: sum("sent"),
      dropped: sum("dropped"),
      refused: sum("refused"),
      queued: sum("queued"),
      sessions: shared("sessions"),
      storeMessages: shared("store_messages"),
      storeBytes: shared("store_bytes"),
      memoryBytes: largest("memory_bytes"),
      diskBytes: largest("disk_bytes"),
      diskFreeBytes: free.length ? Math.min(...free) : undefined,
    };
  });
}

/**
 * Turns one node's counters into rates per second. A restart, which resets them, causes no spike.
 * @param {Schemas["Sample"][]} samples
 */
function withRates(samples) {
  return samples.map((sample, index) => {
    const before = samples[index - 1];
    const rate = (/** @type {"received" | "sent" | "dropped" | "refused"} */ key) =>
      before ? (Math.max(0, sample[key] - before[key]) * 1000) / (sample.at - before.at) : 0;
    return {
      ...sample,
      received: rate("received"),
      sent: rate("sent"),
      dropped: rate("dropped"),
      refused: rate("refused"),
    };
  });
}
