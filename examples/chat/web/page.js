// Runs each device in a card of its own. A real app runs one.

import { fetchDevices, fetchHistory, fetchIsOnline } from "./api.js";
import { Card } from "./card.js";
import { decode, refusal } from "./messages.js";
import { Store } from "./store.js";

/** @typedef {import("./store.js").Text} Text */

/** @type {typeof import("ciqadamq-client")} */
const ciqadamq = Reflect.get(globalThis, "ciqadamq");
const ROOM = "lobby";

class Device {
  /** @type {boolean | undefined} Unknown until the query or an event says so. */
  isContactOnline;
  /** The time of the contact's latest presence event. An older one can arrive after it. */
  presenceAt = 0;
  thawed = Promise.resolve();
  /** @type {(() => void) | undefined} Only a frozen device has it. */
  thaw;

  /**
   * @param {string[]} brokerUrls One for each node.
   * @param {import("./api.js").Login} login
   * @param {Store} store
   */
  constructor(brokerUrls, login, store) {
    const { userid, username, password } = login;
    this.login = login;
    this.store = store;
    this.card = new Card(login, {
      toggleConnection: () => this.toggleConnection(),
      toggleFreeze: () => this.toggleFreeze(),
      send: (text, isForRoom) => this.send({ text, ...(isForRoom ? { room: ROOM } : { to: login.contacts[0] }) }),
    });
    this.client = ciqadamq.connect({
      urls: brokerUrls,
      userid,
      filters: [`chat/${userid}/#`, `presence/${userid}/#`],
      // A card stands for an installed app, with its own session and storage. A real page omits both options.
      clientId: username,
      storage: ciqadamq.indexedDbStorage(`outbox-${username}`),
      credentials: () => ({ username, password }),
      decode,
      onMessage: (message) => this.receive(message),
      onGap: ({ signal }) => this.reloadHistory(signal),
      onStatus: (outgoing) => this.noteStatus(outgoing),
      onState: (state) => this.noteState(state),
      onError: (error) => this.report(error),
    });
  }

  /** @param {import("./messages.js").Message} message */
  async receive(message) {
    await this.thawed;
    if (message.kind === "change") {
      await this.save([message.change]);
    } else if (message.at > this.presenceAt) {
      this.presenceAt = message.at;
      this.isContactOnline = message.online;
      this.render();
    }
  }

  /** @param {AbortSignal} signal */
  async reloadHistory(signal) {
    await this.thawed;
    for await (const texts of fetchHistory(this.login, signal)) {
      signal.throwIfAborted();
      await this.save(texts);
    }
  }

  /** @param {{ text: string, to?: string, room?: string }} body */
  async send(body) {
    const from = this.login.userid;
    try {
      await this.client.send(`chatsync/${from}`, body);
    } catch (error) {
      // The text is not in the outbox, for example because it is too large, and so has no id.
      const id = `unsent-${Math.random()}`;
      const reason = /** @type {Error} */ (error).message;
      await this.save([{ from, id, text: body.text, room: body.room, ...refusal(reason) }]).catch(() =>
        this.render(`not sent: ${reason}`),
      );
    }
  }

  /** @param {import("ciqadamq-client").Outgoing} outgoing */
  async noteStatus({ id, body, status, error }) {
    const { text, room } = /** @type {Partial<Text>} */ (body);
    const change = { from: this.login.userid, id, text, room, isPending: status === "pending" };
    await this.save([error ? { ...change, ...refusal(error.message) } : change]);
  }

  /** @param {import("ciqadamq-client").State} state */
  async noteState(state) {
    this.isContactOnline = undefined;
    this.render();
    if (state === "connecting") {
      // Another tab may have had the session, and stored its texts.
      this.card.list.show(await this.store.read());
    } else if (state === "connected") {
      // The client has subscribed by now. An event that overtakes the response is followed by all later ones.
      const isOnline = await fetchIsOnline(this.login.contacts[0]);
      this.isContactOnline ??= isOnline;
      this.render();
    }
  }

  /** @param {import("ciqadamq-client").ClientError} error */
  report(error) {
    console.warn(error, error.cause);
    // The status line shows that the client is connecting.
    if (error.code === "connection") return;
    const cause = error.code === "handler" && error.cause instanceof Error ? error.cause : error;
    this.render(cause.message);
  }

  /** @param {Text[]} changes */
  async save(changes) {
    this.card.list.show(await this.store.merge(changes));
    this.render();
  }

  toggleConnection() {
    const { state } = this.client;
    if (state === "paused" || state === "taken-over") this.client.resume();
    else void this.client.pause();
    if (this.thaw) this.toggleFreeze();
  }

  /** Acts like an app that the system has suspended: its socket stays open, but it stores and acknowledges nothing. */
  toggleFreeze() {
    if (this.thaw) {
      this.thaw();
      this.thaw = undefined;
    } else {
      this.thawed = new Promise((resolve) => {
        this.thaw = resolve;
      });
    }
    this.render();
  }

  /** @param {string} [problem] */
  render(problem) {
    const { client, thaw, isContactOnline } = this;
    this.card.render({ state: client.state, isFrozen: thaw !== undefined, isContactOnline, problem });
  }
}

const { brokerUrls, devices } = await fetchDevices();
for (const login of devices) new Device(brokerUrls, login, await Store.open(login.username));
