// The senders that wait in a work queue because of a failure.

import { call, canWrite } from "./api.js";
import { box, button, card, code, failure, hint, link, number, table, time } from "./dom.js";
import { confirmed, dialog } from "./forms.js";
import { pager } from "./live.js";

const PAGE_SIZE = "10";
const RESUME = "The wait ends now. A message that still fails makes its sender wait again.";

/**
 * @param {Values} params Of the group's page. `lanes` is the position in the list.
 * @returns {Promise<Schemas["LaneList"] | string>} A string is an error.
 */
export function loadLanes(params) {
  const request = call("GET groups/{}/lanes", { name: params.group, query: { after: params.lanes, limit: PAGE_SIZE } });
  return request.catch((error) => String(error.message));
}

/**
 * @param {Values} params
 * @param {Schemas["LaneList"] | string} page
 */
export function laneList(params, page) {
  const title = "Waiting senders";
  if (typeof page === "string") return card(title, failure(page));
  if (page.lanes.length === 0 && !params.lanes) return false;
  const name = params.group ?? "";
  return card(
    title,
    hint("Each sender has a lane, which waits after a failure. Events have a lane for each topic."),
    table(page.lanes, "The list ends before this page.", {
      Lane: ({ id, sender, topic }) => (sender ? link(sender, "userids/show", { userid: sender }) : code(topic ?? id)),
      Messages: ({ messages }) => number(messages),
      "Waits until": ({ retry_at }) => (retry_at === null ? "–" : time(retry_at)),
      ...(canWrite() && { Actions: (lane) => laneActions(name, lane) }),
    }),
    pager("groups/show", params, page.next, "lanes"),
    canWrite() && box("actions", resumeButton("Resume all", `all lanes of ${name}`, name)),
  );
}

/**
 * @param {string} name
 * @param {Schemas["Lane"]} lane
 */
function laneActions(name, { id, sender, topic }) {
  const target = `the lane of ${sender ?? topic ?? id}`;
  const loss = "This deletes all its messages, also the good and the parked ones. No member will get them.";
  const buttons = [
    resumeButton("Resume", target, name, id),
    confirmed("Empty", `Empty ${target}?`, loss, () => call("DELETE groups/{}/lanes", { name, query: { id } })),
  ];
  // Otherwise the rows have equal buttons, and a refresh would move the focus to the first row.
  for (const control of buttons) control.value = id;
  return box("actions", ...buttons);
}

/**
 * @param {string} label
 * @param {string} target
 * @param {string} name
 * @param {string} [id] Without it, the button resumes all lanes.
 */
function resumeButton(label, target, name, id) {
  const resume = () => call("POST groups/{}/lanes/resume", { name, query: { id } });
  return button(label, () => dialog(`Resume ${target}?`, [hint(RESUME)], label, resume));
}
