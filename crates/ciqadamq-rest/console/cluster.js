// Nodes, their replication and their plugins.

import { call } from "./api.js";
import { badge, card, duration, heading, number, table } from "./dom.js";
import { live } from "./live.js";

/** @type {Page} */
export const cluster = (_params, signal) => [
  heading("Cluster and plugins"),
  live(
    signal,
    () => call("GET cluster"),
    ({ nodes }) => [nodeTable(nodes), replication(nodes), plugins(nodes)],
  ),
];

/** @param {Schemas["ClusterNode"][]} nodes */
export function nodeTable(nodes) {
  return card(
    "Nodes",
    table(nodes, "No nodes.", {
      Node: (node) => String(node.id),
      State: (node) =>
        node.ready ? badge("ready", "good") : badge(node.reachable ? "not ready" : "unreachable", "bad"),
      API: (node) => node.url?.replace(/^https?:\/\//, "") ?? node.api_addr,
      Version: (node) => node.version,
      Uptime: (node) => node.uptime_secs !== undefined && duration(node.uptime_secs),
      Conditions: (node) =>
        node.error ??
        (Object.values(node.conditions ?? {})
          .filter((state) => state !== "met")
          .join("; ") ||
          "all met"),
    }),
  );
}

/** @param {Schemas["ClusterNode"][]} nodes */
function replication(nodes) {
  const names = new Set(nodes.flatMap((node) => Object.keys(node.rafts ?? {})));
  const columns = byNode(nodes, (node, name) => {
    const raft = node.rafts?.[name];
    return (
      raft &&
      [raft.role, raft.applied_index && `entry ${number(raft.applied_index)}`, raft.problem].filter(Boolean).join(", ")
    );
  });
  return card("Replication", table([...names], "This node replicates nothing.", { Group: String, ...columns }));
}

/** @param {Schemas["ClusterNode"][]} nodes */
function plugins(nodes) {
  const all = nodes.flatMap((node) => node.plugins ?? []).sort((a, b) => Number(b.active) - Number(a.active));
  const columns = byNode(nodes, (node, name) => {
    const plugin = node.plugins?.find((plugin) => plugin.name === name);
    return node.plugins && (plugin?.active ? badge(`running ${plugin.version}`, "good") : badge("off"));
  });
  return card(
    "Plugins",
    table([...new Set(all.map(({ name }) => name))], "No plugins.", { Plugin: String, ...columns }),
  );
}

/** @type {(nodes: Schemas["ClusterNode"][], cell: (node: Schemas["ClusterNode"], name: string) => Child) => Record<string, (name: string) => Child>} */
const byNode = (nodes, cell) =>
  Object.fromEntries(nodes.map((node) => [`Node ${node.id}`, (name) => cell(node, name) ?? "unknown"]));
