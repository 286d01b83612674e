// The messages that wait for the end of a delay.

import { call, canWrite } from "./api.js";
import { bytes, card, code, heading, table, time } from "./dom.js";
import { confirmed, search } from "./forms.js";
import { live, PAGE_SIZE, pager } from "./live.js";

/** @type {Page} */
export const delayed = (params, signal) => [
  heading("Delayed messages"),
  search("delayed", params, { username: "Username" }),
  card(
    "Results",
    live(
      signal,
      () => call("GET delayed", { query: { ...params, limit: PAGE_SIZE } }),
      ({ delayed, next }) => [
        table(delayed, "No delayed messages found.", {
          Topic: ({ topic }) => code(topic),
          Due: ({ due_at }) => time(due_at),
          Size: (message) => bytes(message.bytes),
          Owner: ({ owner }) => owner ?? "–",
          ...(canWrite() && { Action: cancel }),
        }),
        pager("delayed", params, next),
      ],
    ),
  ),
];

/** @param {Schemas["DelayedMessage"]} message */
const cancel = ({ id, topic }) =>
  confirmed("Discard", `Discard the delayed message for ${topic}?`, "It will not be published.", () =>
    call("DELETE delayed/{}", { name: id }),
  );
