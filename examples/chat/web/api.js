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
 * @param {Pick<Login, "username" | "password">} login
 * @param {AbortSignal} signal Ends the attempts while the backend is busy.
 * @returns {AsyncGenerator<Text[]>}
 */
export async function* fetchHistory({ username, password }, signal) {
  const headers = { Authorization: `Basic ${btoa(`${username}:${password}`)}` };
  let path = "history";
  for (;;) {
    /** @type {{ texts: Text[], next: number | null }} */
    const { texts, next } = await getPatiently(path, headers, signal);
    yield texts.map((text) => ({ ...textOf(text), position: text.position }));
    if (next === null) return;
    path = `history?before=${next}`;
  }
}

/**
 * Asks for the same page again when a busy backend says so. An error would make the reload start from its first page.
 * @param {string} path
 * @param {HeadersInit} headers
 * @param {AbortSignal} signal
 */
async function getPatiently(path, headers, signal) {
  for (;;) {
    const response = await request(path, headers);
    const waitSecs = Number(response.headers.get("Retry-After"));
    if (response.status !== 503 || !(waitSecs > 0)) return bodyOf(response);
    await new Promise((resolve) => setTimeout(resolve, waitSecs * 1000));
    signal.throwIfAborted();
  }
}

/** @param {string} path */
async function get(path) {
  return bodyOf(await request(path));
}

/**
 * @param {string} path
 * @param {HeadersInit} [headers]
 */
function request(path, headers) {
  return fetch(path, { headers, credentials: "omit", signal: AbortSignal.timeout(REQUEST_MS) });
}

/** @param {Response} response */
function bodyOf(response) {
  if (!response.ok) throw new Error(`the backend responded with ${response.status}`);
  return response.json();
}
