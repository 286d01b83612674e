// The list of current problems.

import { badge, card, hint, link, table } from "./dom.js";

/** @param {Schemas["ProblemList"]} list */
export const problems = ({ problems, omitted, unreachable_nodes, notes }) =>
  card(
    "Problems",
    table(problems, "None.", {
      Severity: ({ severity }) => badge(severity, severity === "critical" ? "bad" : "warning"),
      Where: place,
      Cause: ({ cause }) => cause,
      Remedy: ({ remedy }) => remedy,
    }),
    omitted > 0 && hint(`${omitted} more are not shown.`),
    ...notes.map((note) => hint(note)),
    ...unreachable_nodes.map((id) => hint(`Node ${id} did not report its recent refusals.`)),
  );

/** @param {Schemas["Problem"]} problem */
function place({ holder, name }) {
  if (holder === "group") return link(name, "groups/show", { group: name });
  if (holder === "queue") return link(name, "queues/show", { name });
  if (holder === "session") return link(name, "sessions/show", { clientid: name });
  if (holder === "bridge") return name;
  if (holder === "topic") return link(name, "groups");
  if (holder === "devices") return link("Devices", "stuck");
  if (holder === "acl") return "ACL";
  if (holder === "backup") return "Backups";
  if (holder === "settings") return link("Settings", "cluster");
  if (holder === "user") return link("User", "userids/show", { userid: name });
  return holder === "node" ? link(`Node ${name}`, "cluster") : link("Store", "store");
}
