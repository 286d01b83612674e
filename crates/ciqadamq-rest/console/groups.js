// The groups of shared subscriptions, and the backlog of one.

import { call } from "./api.js";
import { badge, box, card, code, heading, hint, link, number, table } from "./dom.js";
import { live, PAGE_SIZE, pager } from "./live.js";
import { consumerList, GROUP, loadQueue, lossList, queue } from "./queue.js";

/** @type {Page} */
export const groups = (params, signal) => [
  heading("Shared groups"),
  card(
    "Groups",
    hint("The backlog is the messages that no member has taken yet."),
    live(
      signal,
      () => call("GET groups", { query: { after: params.after, limit: PAGE_SIZE } }),
      ({ groups, next }) => [
        table(groups, "No client has a $share subscription.", {
          Filter: ({ filter }) => code(filter),
          Group: ({ name, filter }) => link(name, "groups/show", { group: `${name}/${filter}` }),
          Members: ({ online, members }) => badge(`${online} of ${members} online`, online ? "good" : "bad"),
          Backlog: ({ backlog }) => number(backlog),
        }),
        pager("groups", params, next),
      ],
    ),
  ),
];

/** @type {Page} */
export const group = ({ group = "", after }, signal) => [
  heading(group),
  live(
    signal,
    () => Promise.all([call("GET groups/{}", { name: group }), loadQueue(group, after, GROUP)]),
    ([use, page]) => [box("columns", consumerList("Members", use), lossList(use)), queue(group, after, page, GROUP)],
  ),
];
