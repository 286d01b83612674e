// The devices that keep failing in the same way.

import { call } from "./api.js";
import { card, heading, hint, link, notice, table, time } from "./dom.js";
import { search } from "./forms.js";
import { live } from "./live.js";

/** @type {Page} */
export const stuckDevices = (params, signal) => [
  heading("Stuck devices"),
  search("stuck", params, { userid: "User id" }),
  card(
    "Results",
    live(
      signal,
      () => call("GET stuck-devices", { query: params }),
      ({ devices, has_more, unreachable_nodes }) => [
        ...unreachable_nodes.map((id) => notice(`Node ${id} did not report its devices. It may be down.`, "warning")),
        table(devices, "No stuck devices found.", {
          "Client id": ({ clientid }) => link(clientid, "sessions/show", { clientid }),
          User: ({ username, userid }) => (userid ? link(userid, "userids/show", { userid }) : username),
          Since: ({ since }) => time(since),
          Cause: ({ cause }) => cause,
          Remedy: ({ remedy }) => remedy,
        }),
        has_more && hint("More devices are stuck. Search for a user id to find those of one person."),
      ],
    ),
  ),
];
