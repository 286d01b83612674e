// The page's requests about accounts. `accounts.py` responds to them.

/** @typedef {{ username: string, userid: string, password: string }} Login A device's random login. */
/** @typedef {{ userid: string, name: string }} Person */

const REQUEST_MS = 30_000;

/** The message is the backend's, and is meant for the visitor. */
export class Refusal extends Error {
  /**
   * @param {number} status
   * @param {string} message
   */
  constructor(status, message) {
    super(message || `The server responded with ${status}.`);
    this.status = status;
  }
}

/**
 * @param {unknown} error
 * @param {number} status
 */
export function hasStatus(error, status) {
  return error instanceof Refusal && error.status === status;
}

/**
 * @param {string} method
 * @param {string} path
 * @param {{ login?: Login, body?: object }} content
 */
export async function call(method, path, { login, body }) {
  const headers = new Headers({ "Content-Type": "application/json" });
  if (login) headers.set("Authorization", `Basic ${btoa(`${login.username}:${login.password}`)}`);
  const signal = AbortSignal.timeout(REQUEST_MS);
  // With credentials, the browser would open its own dialog at a 401.
  const response = await fetch(path, { method, headers, body: JSON.stringify(body), credentials: "omit", signal });
  if (!response.ok) throw new Refusal(response.status, await response.text());
  return response.json();
}
