// The controls and the status line of one device.

import { List } from "./list.js";

/**
 * @typedef {object} Actions
 * @property {() => void} toggleConnection
 * @property {() => void} toggleFreeze
 * @property {(text: string, isForRoom: boolean) => void} send
 */

/**
 * @typedef {object} View
 * @property {import("ciqadamq-client").State} state
 * @property {boolean} isFrozen
 * @property {boolean} [isContactOnline]
 * @property {string} [problem]
 */

const STATES = {
  connecting: "connecting…",
  connected: "connected",
  paused: "disconnected",
  "taken-over": "connected in another tab",
  closed: "disconnected",
};

export class Card {
  /**
   * @param {import("./api.js").Login} login
   * @param {Actions} actions
   */
  constructor({ username, userid, contacts }, actions) {
    this.element = /** @type {HTMLElement} */ (find(document, "template").content.children[0].cloneNode(true));
    this.element.ariaLabel = username;
    this.contact = contacts[0];
    this.list = new List(find(this.element, "ol"), userid);
    find(this.element, "h2").textContent = username;
    find(this.element, "button").onclick = actions.toggleConnection;
    this.freezeButton = /** @type {HTMLButtonElement} */ (this.element.querySelector(".freeze"));
    this.freezeButton.onclick = actions.toggleFreeze;
    const input = find(this.element, "input");
    input.placeholder = `To ${this.contact}`;
    find(this.element, "form").onsubmit = (event) => {
      event.preventDefault();
      actions.send(input.value, Boolean(event.submitter?.matches("[name=room]")));
      input.value = "";
    };
    find(document, "main").append(this.element);
  }

  /** @param {View} view */
  render({ state, isFrozen, isContactOnline, problem }) {
    const isStopped = state !== "connecting" && state !== "connected";
    const showsPresence = state === "connected" && isContactOnline !== undefined;
    const connection = showsPresence ? `${this.contact} is ${isContactOnline ? "online" : "offline"}` : STATES[state];
    const status = find(this.element, "p");
    status.textContent = problem ?? (isFrozen ? "frozen" : connection);
    status.classList.toggle("online", showsPresence && isContactOnline && !isFrozen && !problem);
    find(this.element, "button").textContent = isStopped ? "Connect" : "Disconnect";
    this.freezeButton.textContent = isFrozen ? "Thaw" : "Freeze";
    this.freezeButton.disabled = state !== "connected" && !isFrozen;
    this.element.classList.toggle("disconnected", isStopped);
    this.element.classList.toggle("frozen", isFrozen);
    find(this.element, "form").inert = isFrozen;
  }
}

/**
 * @template {keyof HTMLElementTagNameMap} Tag
 * @param {ParentNode} parent
 * @param {Tag} tag
 */
export function find(parent, tag) {
  return /** @type {HTMLElementTagNameMap[Tag]} */ (parent.querySelector(tag));
}
