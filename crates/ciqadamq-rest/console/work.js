// A work queue's settings, and its failing and parked messages.

import { call, canWrite } from "./api.js";
import { badge, box, button, card, code, duration, facts, failure, hint, link, number, table, time } from "./dom.js";
import { checkbox, confirmed, dialog, input } from "./forms.js";
import { pager } from "./live.js";
import { showPayload } from "./queue.js";

/** @typedef {keyof typeof STATES} State */
/** @typedef {{ state: State, page: Schemas["FailedMessageList"] | string }} Failed A string is an error. */

const PAGE_SIZE = "10";
const NO_LIMIT_SECS = 2 ** 32 - 1;
const DEFAULTS = { ordered: true, ack_wait_secs: 60, park_after_secs: 3600 };
const STATES = {
  failing: {
    title: "Failing messages",
    meaning: "The broker will try these again. Their senders' later messages may wait for them.",
    retry: "The wait for the next attempt ends now.",
  },
  parked: {
    title: "Parked messages",
    meaning: "These wait until you retry or delete them. Their senders' later messages go on.",
    retry: "A parked message arrives out of order. If it fails, it is parked again.",
  },
};

/** @param {Schemas["WorkQueue"]} [work] */
export function workBadge(work) {
  if (!work) return badge("no");
  if (work.failing + work.parked === 0) return badge("yes", "good");
  return badge(`${number(work.failing)} failing, ${number(work.parked)} parked`, work.parked ? "bad" : "warning");
}

/** @param {Schemas["WorkQueue"]} work */
export const workCard = (work) =>
  card(
    "Work queue",
    facts({
      Order: work.ordered ? "by sender" : "none",
      ...(work.ack_wait_secs < NO_LIMIT_SECS && { "Time to acknowledge": duration(work.ack_wait_secs) }),
      "Parks after": duration(work.park_after_secs),
      Failing: number(work.failing),
      Parked: number(work.parked),
    }),
  );

/** @param {Schemas["HttpTarget"]} target */
export const backendCard = ({ origin, timeout_secs, latency_millis }) =>
  card(
    "HTTP backend",
    facts({
      Origin: code(origin),
      Latency: latency_millis === null ? "not known" : `${number(latency_millis)} ms`,
      Timeout: duration(timeout_secs),
    }),
    hint("The latency is the median time of the last 20 requests."),
  );

/**
 * The part of a declaration's form that `readWork` reads.
 * @param {Schemas["WorkQueue"]} [work]
 */
export function workFields(work) {
  const shown = work ?? DEFAULTS;
  /** @type {(label: string, name: "ack_wait_secs" | "park_after_secs") => HTMLElement} */
  const seconds = (label, name) =>
    input(label, name, String(shown[name]), { type: "number", min: "1", required: true });
  const settings = [
    checkbox("Keep each sender's order", "ordered", shown.ordered),
    seconds("Seconds that a member has to acknowledge", "ack_wait_secs"),
    seconds("Seconds until a failing message is parked", "park_after_secs"),
  ];
  const toggle = checkbox("Work queue: retry failed messages", "work", Boolean(work));
  const element = box("stack", toggle, ...(work ? settings : []));
  toggle.onchange = () => {
    if (toggle.querySelector(":checked")) element.append(...settings);
    else for (const setting of settings) setting.remove();
  };
  return element;
}

/**
 * The field `work` of a declaration. It is undefined unless the operator has changed something, so the broker keeps what it has.
 * @param {Values} values
 * @param {Schemas["WorkQueue"]} [shown] The settings with which the form opened.
 */
export function readWork(values, shown) {
  if (!values.work) return shown ? false : undefined;
  const settings = {
    ordered: Boolean(values.ordered),
    ack_wait_secs: Number(values.ack_wait_secs),
    park_after_secs: Number(values.park_after_secs),
  };
  return isSame(settings, shown) ? undefined : settings;
}

/**
 * Warns if a declaration would end a work queue, or replace settings that the operator has not seen.
 * @param {Schemas["DeclareWork"] | undefined} wanted
 * @param {Schemas["WorkQueue"] | undefined} current
 * @param {Schemas["WorkQueue"] | undefined} shown
 */
export function workWarnings(wanted, current, shown) {
  if (!current || wanted === undefined) return [];
  if (wanted === false) {
    return [`A plain group keeps no order, and delivers the parked messages (now ${number(current.parked)}).`];
  }
  if (isSame(current, shown)) return [];
  return [
    `This replaces the work queue's settings: ${current.ordered ? "ordered" : "unordered"}, ` +
      `${current.ack_wait_secs} s to acknowledge, parks after ${current.park_after_secs} s.`,
  ];
}

/**
 * Loads the lists that have messages.
 * @param {Values} params Of the group's page. `failing` and `parked` are the positions in those lists.
 * @param {Schemas["WorkQueue"]} [work]
 * @returns {Promise<Failed[]>}
 */
export function loadFailed(params, work) {
  const states = /** @type {State[]} */ (Object.keys(STATES)).filter((state) => work?.[state]);
  return Promise.all(
    states.map(async (state) => {
      const query = { state, after: params[state], limit: PAGE_SIZE };
      const request = call("GET groups/{}/failed", { name: params.group, query });
      return { state, page: await request.catch((error) => String(error.message)) };
    }),
  );
}

/**
 * @param {Values} params
 * @param {Failed} failed
 */
export function failedList(params, { state, page }) {
  const { title, meaning } = STATES[state];
  if (typeof page === "string") return card(title, failure(page));
  const name = params.group ?? "";
  const skipped = Number(params[state] || 0);
  const rows = page.messages.map((message, index) => ({ ...message, position: skipped + index }));
  return card(
    title,
    hint(meaning),
    rows.length > 0 && hint(`${number(skipped + 1)} to ${number(skipped + rows.length)} of ${number(page.total)}`),
    table(rows, "The list ends before this page.", {
      Id: ({ id }) => String(id),
      Sender: ({ sender }) => (sender ? link(sender, "userids/show", { userid: sender }) : "–"),
      Topic: ({ message }) => code(message.topic),
      Reason: ({ detail }) => detail,
      Failures: ({ failures, first_failed_at }) => `${number(failures)} since ${time(first_failed_at)}`,
      ...(canWrite() && { Actions: (row) => rowActions(name, state, row) }),
    }),
    pager("groups/show", params, page.next, state),
    canWrite() && box("actions", ...retryAndDelete(name, state)),
  );
}

/**
 * @param {string} name
 * @param {State} state
 * @param {{ id: number, position: number }} row
 */
function rowActions(name, state, { id, position }) {
  async function load() {
    const query = { state, payloads: "true", after: String(position), limit: "1" };
    const [found] = (await call("GET groups/{}/failed", { name, query })).messages;
    if (found?.id !== id) throw new Error("The list has changed. Try again.");
    return found.message;
  }
  const buttons = [button("View", () => showPayload(load)), ...retryAndDelete(name, state, String(id))];
  // Otherwise the rows have equal buttons, and a refresh would move the focus to the first row.
  for (const control of buttons) control.value = String(id);
  return box("actions", ...buttons);
}

/**
 * @param {string} name
 * @param {State} state
 * @param {string} [id] Without it, the buttons act on all messages in that state.
 */
function retryAndDelete(name, state, id) {
  const request = { name, query: { state, id } };
  const target = id ? `message ${id}` : `all ${state} messages of ${name}`;
  const retry = id ? "Retry" : "Retry all";
  const askToRetry = () =>
    dialog(`Retry ${target}?`, [hint(STATES[state].retry)], retry, () => call("POST groups/{}/failed/retry", request));
  const loss = "No member will get a deleted message. During an outage, good messages fail too.";
  return [
    button(retry, askToRetry),
    confirmed(id ? "Delete" : "Delete all", `Delete ${target}?`, loss, () => call("DELETE groups/{}/failed", request)),
  ];
}

/** @type {(one: typeof DEFAULTS, other?: typeof DEFAULTS) => boolean} */
const isSame = (one, other) =>
  one.ordered === other?.ordered &&
  one.ack_wait_secs === other.ack_wait_secs &&
  one.park_after_secs === other.park_after_secs;
