// Totals, and charts of the last hour.

import { call } from "./api.js";
import { BYTES, chart } from "./chart.js";
import { nodeTable } from "./cluster.js";
import { box, bytes, facts, h, heading, missingNodes, number } from "./dom.js";
import { follow, totals } from "./history.js";
import { countInternal } from "./internal.js";
import { live } from "./live.js";
import { problems } from "./problems.js";

/** @typedef {ReturnType<typeof totals>} Totals */

/** @type {Page} */
export function overview(_params, signal) {
  const loadHistory = follow();
  // Internal sessions come and go with the configuration, so one count serves the whole visit and the charts. A node
  // that awaits a restore refuses to list sessions, but must still show its overview.
  const internalCount = countInternal().catch(() => 0);
  const load = () => Promise.all([call("GET stats"), call("GET cluster"), loadHistory(), internalCount]);
  return [
    heading("Overview"),
    live(
      signal,
      () => call("GET problems"),
      (list) => [problems(list)],
    ),
    live(signal, load, ([stats, { nodes }, history, internal]) => {
      const samples = totals(history).map((sample) => withoutInternal(sample, internal));
      const totalCounts = counts(withoutInternal(stats, internal), nodes);
      return [
        ...missingNodes(stats.unreachable_nodes),
        box("totals", facts({ ...totalCounts, ...resources(history, samples.at(-1)) })),
        box("columns charts", ...charts(history, samples)),
        nodeTable(nodes),
      ];
    }),
  ];
}

/** @type {<Counts extends { sessions: number }>(counts: Counts, internal: number) => Counts} */
const withoutInternal = (counts, internal) => ({ ...counts, sessions: Math.max(0, counts.sessions - internal) });

/** @type {(value: string, remark: string) => Child} */
const remarked = (value, remark) => h("span", {}, value, h("small", {}, remark));

/**
 * @param {Schemas["Stats"]} stats
 * @param {Schemas["ClusterNode"][]} nodes
 */
const counts = (stats, nodes) => ({
  "Nodes ready": `${nodes.filter((node) => node.ready).length} of ${nodes.length}`,
  Connections: remarked(
    number(stats.nodes.reduce((sum, node) => sum + node.connections, 0)),
    `sessions: ${number(stats.sessions)}`,
  ),
  Users: number(Math.max(...nodes.map((node) => node.users?.count ?? 0))),
  "Retained messages": number(stats.retained),
});

/**
 * @param {Schemas["History"]} history
 * @param {Totals[number] | undefined} now
 * @returns {Record<string, Child>}
 */
function resources(history, now) {
  if (!now) return {};
  // The store is full when it reaches either limit.
  const shares = [now.storeBytes / history.store_bytes_max, now.storeMessages / history.store_messages_max];
  const limited = shares.filter(Number.isFinite);
  const use = limited.length ? `${number(100 * Math.max(...limited))}% of its limit` : "no limit";
  return {
    "Queued messages": number(now.queued),
    Store: remarked(bytes(now.storeBytes), use),
    Memory: now.memoryBytes ? remarked(bytes(now.memoryBytes), history.nodes.length > 1 ? "largest node" : "") : "–",
    Disk: remarked(bytes(now.diskBytes), now.diskFreeBytes === undefined ? "" : `${bytes(now.diskFreeBytes)} free`),
  };
}

/**
 * @param {Schemas["History"]} history
 * @param {Totals} samples
 */
function charts(history, samples) {
  /** @type {(key: Exclude<keyof Totals[number], "diskFreeBytes">) => Point[]} */
  const line = (key) => samples.map((sample) => [sample.at, sample[key]]);
  /** @type {(key: keyof Schemas["Sample"]) => Record<string, Point[]>} */
  const perNode = (key) =>
    Object.fromEntries(
      history.nodes.map(({ id, samples }) => [`node ${id}`, samples.map((sample) => [sample.at, sample[key] ?? 0])]),
    );
  return [
    chart("Messages per second", { received: line("received"), sent: line("sent"), dropped: line("dropped") }),
    chart("Refusals per second", { refused: line("refused") }),
    chart("Clients", { connections: line("connections"), sessions: line("sessions") }),
    chart("Queues", { queued: line("queued"), stored: line("storeMessages") }),
    chart("Store", { used: line("storeBytes") }, BYTES),
    chart("Memory", perNode("memory_bytes"), BYTES),
    chart("Disk", perNode("disk_bytes"), BYTES),
  ];
}
