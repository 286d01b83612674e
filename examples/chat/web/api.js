// The page's requests to the backend.

import { textOf } from "./messages.js";

/** @typedef {{ username: string, userid: string, password: string, contacts: string[] }} Login */
/** @typedef {import("./store.js").Text} Text */

const REQUEST_MS = 30_000;

/** @returns {Promise<{ brokerUrls: string[], devices: Login[] }>} */
export function fetchDevices() {
  return get("devices");
}

/**
 * @param {string} userid
 * @returns {Promise<boolean>}
 */
export async function fetchIsOnline(userid) {
  const { presence } = await get(`presence?userid=${encodeURIComponent(userid)}`);
  return presence[userid].online;
}

/**
 * Yields the pages of the history, newest first. A gap can lie before a text that the device has, so it reads them all.
 * @param {Login} login
 * @returns {AsyncGenerator<Text[]>}
 */
export async function* fetchHistory({ username, password }) {
  const headers = { Authorization: `Basic ${btoa(`${username}:${password}`)}` };
  let path = "history";
  for (;;) {
    /** @type {{ texts: Text[], next: number | null }} */
    const { texts, next } = await get(path, headers);
    yield texts.map((text) => ({ ...textOf(text), position: text.position }));
    if (next === null) return;
    path = `history?before=${next}`;
  }
}

/**
 * @param {string} path
 * @param {HeadersInit} [headers]
 */
async function get(path, headers) {
  const response = await fetch(path, { headers, credentials: "omit", signal: AbortSignal.timeout(REQUEST_MS) });
  if (!response.ok) throw new Error(`the backend responded with ${response.status}`);
  return response.json();
}
