// Runs each device in a card of its own. A real app runs one.

import { History } from "./history.js";
import { EPOCH, receive } from "./receive.js";

/** @typedef {{ username: string, userid: string, password: string, contacts: string[] }} Login */

/** @type {typeof import("mqtt")} */
const mqtt = Reflect.get(globalThis, "mqtt");
const SESSION_SECS = 30 * 24 * 3600;
const ROOM = "lobby";
/** Confirmations and ping responses wait behind the messages in flight. */
const RECEIVE_MAXIMUM = 100;
/** The Reason Codes of a node without a quorum, and of a full store. */
const TEMPORARY_CODES = [0x80, 0x97];
const RETRY_MS = 1000;

class Device {
  /** @type {import("mqtt").MqttClient | undefined} */
  client;
  /** @type {boolean | undefined} Unknown until the query or an event says so. */
  isContactOnline;
  /** The time of the contact's latest presence event. An older one can arrive after it. */
  presenceAt = 0;
  isFrozen = false;
  /** @type {Map<string, HTMLElement>} The user's own messages by id, for the ticks. */
  items = new Map();
  /** @type {Set<string>} QoS 1 can repeat a message, and each connection repeats the epoch. */
  shownKeys = new Set();
  hasEpoch = false;

  /**
   * @param {string[]} brokerUrls One for each node.
   * @param {Login} login
   * @param {History} history
   */
  constructor(brokerUrls, login, history) {
    this.brokerUrls = brokerUrls;
    this.login = login;
    this.history = history;
    this.contact = login.contacts[0];
    this.card = /** @type {HTMLElement} */ (find(document, "template").content.children[0].cloneNode(true));
    this.card.ariaLabel = login.username;
    find(this.card, "h2").textContent = login.username;
    find(this.card, "input").placeholder = `To ${this.contact}`;
    find(this.card, "button").onclick = () => (this.client ? this.disconnect() : this.connect());
    this.freezeButton = /** @type {HTMLButtonElement} */ (this.card.querySelector(".freeze"));
    this.freezeButton.onclick = () => this.toggleFreeze();
    find(this.card, "form").onsubmit = (event) => {
      event.preventDefault();
      this.send(event.submitter?.matches("[name=room]") ? { room: ROOM } : { to: this.contact });
    };
  }

  connect() {
    const { username, password } = this.login;
    let node = Math.floor(Math.random() * this.brokerUrls.length);
    // The same client id and `clean: false` resume the session, with the messages that arrived meanwhile.
    const client = mqtt.connect(this.brokerUrls[node], {
      // Each attempt goes to the next node.
      transformWsUrl: () => this.brokerUrls[node++ % this.brokerUrls.length],
      clientId: username,
      username,
      password,
      protocolVersion: 5,
      clean: false,
      keepalive: 45,
      // Without this, MQTT.js stops for good if a busy or restarting broker refuses it.
      reconnectOnConnackError: true,
      properties: { sessionExpiryInterval: SESSION_SECS, receiveMaximum: RECEIVE_MAXIMUM },
    });
    client.on("connect", () => this.subscribe(client).catch((error) => this.render(error.message)));
    receive(
      client,
      (message) => this.store(message),
      (error) => this.render(`not stored: ${error}`),
    );
    client.on("offline", () => this.render());
    client.on("error", (error) => this.render(error.message));
    // A long freeze outlasts the Keep Alive, and a suspended app cannot reconnect.
    client.on("close", () => this.client === client && this.isFrozen && this.disconnect("timed out"));
    // After "Session taken over", reconnecting would make two tabs push each other out forever.
    client.on("disconnect", ({ reasonCode }) => reasonCode === 0x8e && this.disconnect("connected in another tab"));
    this.client = client;
    this.render();
  }

  /** @param {string} [reason] */
  disconnect(reason) {
    const { client, isFrozen } = this;
    this.client = undefined;
    this.isFrozen = false;
    // A frozen device sends no DISCONNECT.
    client?.end(isFrozen);
    this.render(reason);
  }

  /** Acts like an app that the system has suspended: its socket stays open, but it reads and acknowledges nothing. */
  toggleFreeze() {
    const stream = /** @type {import("node:stream").Duplex} */ (this.client?.stream);
    this.isFrozen = !this.isFrozen;
    if (this.isFrozen) stream.pause();
    else stream.resume();
    this.render();
  }

  /**
   * Subscribes first and asks for the presence afterwards, so that no change falls between the two.
   * @param {import("mqtt").MqttClient} client
   */
  async subscribe(client) {
    this.isContactOnline = undefined;
    const { userid } = this.login;
    // At QoS 2, MQTT.js would confirm a message while it has the only copy in memory.
    await client.subscribeAsync([`chat/${userid}/#`, `presence/${userid}/#`, EPOCH], { qos: 1 });
    const { presence } = await (await fetch(`presence?userid=${this.contact}`)).json();
    // An event that arrived meanwhile is followed by all later ones.
    this.isContactOnline ??= presence[this.contact].online;
    this.render();
  }

  /** @param {{ to: string } | { room: string }} recipient */
  send(recipient) {
    const input = find(this.card, "input");
    this.publish(JSON.stringify({ id: crypto.randomUUID(), ...recipient, text: input.value }));
    input.value = "";
  }

  /**
   * Repeats a message while the broker cannot take it. A real app also keeps it on the disk until then.
   * @param {string} payload
   */
  publish(payload) {
    const retry = () => setTimeout(() => this.publish(payload), RETRY_MS);
    if (!this.client) return void retry();
    this.client.publishAsync(`chatsync/${this.login.userid}`, payload, { qos: 1 }).catch((error) => {
      if (TEMPORARY_CODES.includes(error.code)) retry();
      else this.render(`not sent: ${error.message}`);
    });
  }

  /** @param {import("./receive.js").Message} message */
  async store(message) {
    if (message.kind === "unreadable") {
      this.append("An unreadable message was skipped.", "gap");
    } else if (message.kind === "presence") {
      if (message.at <= this.presenceAt) return;
      this.presenceAt = message.at;
      this.isContactOnline = message.online;
    } else {
      await this.history.add(message);
      this.show(message);
    }
    if (this.client) this.render();
  }

  /** @param {import("./receive.js").Entry} entry */
  show(entry) {
    if (this.shownKeys.has(entry.key)) return;
    this.shownKeys.add(entry.key);
    if (entry.kind === "epoch") {
      this.showNewEpoch();
    } else if (entry.kind === "tick") {
      this.showTick(entry.id);
    } else {
      const text = entry.room ? `${entry.from} in ${entry.room}: ${entry.text}` : entry.text;
      if (entry.from === this.login.userid) this.items.set(entry.id, this.append(text, "own"));
      else this.append(text, "");
    }
  }

  /** @param {string} id */
  showTick(id) {
    const item = this.items.get(id);
    if (!item) return;
    const tick = document.createElement("span");
    item.append(Object.assign(tick, { className: "tick", role: "img", ariaLabel: "delivered", title: "delivered" }));
  }

  /**
   * A new value means that the session has lost messages, or is new. A real app reloads its history from the backend,
   * outside `store`, and stores the value afterwards.
   */
  showNewEpoch() {
    if (this.hasEpoch) this.append("Some messages are missing.", "gap");
    this.hasEpoch = true;
  }

  /**
   * @param {string} text
   * @param {string} className
   */
  append(text, className) {
    const item = Object.assign(document.createElement("li"), { className, textContent: text });
    const list = find(this.card, "ol");
    list.append(item);
    list.scrollTop = list.scrollHeight;
    return item;
  }

  /** @param {string} [problem] */
  render(problem) {
    const isReady = Boolean(this.client?.connected) && this.isContactOnline !== undefined;
    const presence = `${this.contact} is ${this.isContactOnline ? "online" : "offline"}`;
    const connection = isReady ? presence : this.client ? "connecting…" : "disconnected";
    const status = find(this.card, "p");
    status.textContent = problem ?? (this.isFrozen ? "frozen" : connection);
    status.classList.toggle("online", isReady && !this.isFrozen && this.isContactOnline);
    find(this.card, "button").textContent = this.client ? "Disconnect" : "Connect";
    this.freezeButton.textContent = this.isFrozen ? "Thaw" : "Freeze";
    this.freezeButton.disabled = !isReady;
    this.card.classList.toggle("disconnected", !this.client);
    this.card.classList.toggle("frozen", this.isFrozen);
    find(this.card, "form").inert = !this.client || this.isFrozen;
  }
}

/**
 * @template {keyof HTMLElementTagNameMap} Tag
 * @param {ParentNode} parent
 * @param {Tag} tag
 */
const find = (parent, tag) => /** @type {HTMLElementTagNameMap[Tag]} */ (parent.querySelector(tag));

const { brokerUrls, devices } = await (await fetch("devices")).json();
for (const login of devices) {
  const device = new Device(brokerUrls, login, await History.open(login.username));
  find(document, "main").append(device.card);
  for (const entry of await device.history.read()) device.show(entry);
  device.connect();
}
