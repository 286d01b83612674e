// The broker's own sessions, which hold the queues of HTTP groups and Kafka bridges. The API lists and counts them like
// any other, but an operator usually looks for devices.

import { call } from "./api.js";

export const INTERNAL_PREFIX = "$bridge/";
const API_LIMIT_MAX = "1000";

/** @param {Schemas["SessionView"]} session No client can connect with such a client id. */
export const isInternal = ({ clientid }) => clientid.startsWith(INTERNAL_PREFIX);

/**
 * Loads one page of the other sessions. Further requests replace the internal ones, so that the page is still full.
 * @param {Values & { limit: string }} query
 * @returns {Promise<Schemas["SessionList"]>}
 */
export async function loadWithoutInternal(query) {
  const limit = Number(query.limit);
  /** @type {Schemas["SessionView"][]} */
  const sessions = [];
  let after = query.after;
  for (;;) {
    const page = await call("GET sessions", { query: { ...query, after } });
    sessions.push(...page.sessions.filter((session) => !isInternal(session)));
    if (sessions.length > limit) return { sessions: sessions.slice(0, limit), next: sessions[limit - 1]?.clientid };
    // The API also ends a page early if its search takes long. The operator decides whether such a search goes on.
    const needsMore = sessions.length < limit && page.sessions.some(isInternal);
    if (!page.next || !needsMore) return { ...page, sessions };
    after = page.next;
  }
}

/** Counts the internal sessions of the cluster. */
export async function countInternal() {
  let count = 0;
  /** @type {string | undefined} */
  let after;
  do {
    /** @type {Schemas["SessionList"]} */
    const page = await call("GET sessions", { query: { prefix: INTERNAL_PREFIX, after, limit: API_LIMIT_MAX } });
    count += page.sessions.length;
    after = page.next;
  } while (after);
  return count;
}
