// A chat app on ciqadamq-client. It checks nothing, and leaves three files for the ledger:
//
// - `texts` is its own storage, with each text and its source.
// - `storage` is the client's storage, or lists the changes of its SQLite database.
// - `calls` lists the client's calls to the app, and the outcome of each `send`.

const { renewLogin } = require("./account.js");
const { fileStorage } = require("./file_storage.js");
const { historyPages } = require("./history.js");
const { LineFile } = require("./line_file.js");
const { sqliteStorage } = require("./sqlite_storage.js");

class App {
  /** Resolves when the app has the client for its latest cell. An order must wait for that. */
  moved = Promise.resolve();
  #connect;
  #settings;
  #client;
  #texts = new LineFile("texts");
  #storage;
  #calls = new LineFile("calls");
  /** The sends, handlers and reloads of the history that have not ended. */
  #running = new Set();
  #failuresLeft = 0;
  #textsUntilKill = Number.POSITIVE_INFINITY;

  constructor(connect, settings) {
    this.#connect = connect;
    this.#settings = settings;
    this.#storage = settings.hasSqlite ? sqliteStorage("storage") : fileStorage("storage");
    this.#open();
  }

  /** Does not wait for the outcome, so that several calls can be under way. */
  send({ body }) {
    const { text } = body;
    const outcome = this.#client.send(`chatsync/${this.#settings.userid}`, body).then(
      () => this.#note("resolved", { text }),
      (error) => this.#note("rejected", { text, code: error.code }),
    );
    this.#track(outcome);
  }

  async pause() {
    await this.#client.pause();
  }

  resume() {
    this.#client.resume();
  }

  /** The app ends its own work before it starts the next client. */
  async reload() {
    await this.#client.close();
    await Promise.allSettled(this.#running);
    this.#open();
  }

  /** The handler's next calls throw. */
  fail({ calls }) {
    this.#failuresLeft = calls;
  }

  /** The process gets SIGKILL when it has stored this many further texts, before the last handler returns. */
  die({ texts }) {
    this.#textsUntilKill = texts;
  }

  /** Tells the ledger that all earlier orders have had their outcome. */
  confirm({ number }) {
    Promise.allSettled(this.#running).then(() => this.#note("confirmed", { number }));
  }

  #open() {
    const { urls, userid, clientId, outboxLimit, username, password } = this.#settings;
    this.#note("opened");
    this.#client = this.#connect({
      urls,
      userid,
      clientId: clientId ?? undefined,
      filters: [`chat/${userid}/#`],
      storage: this.#storage,
      outboxLimit,
      // The printed client passes no argument, and awaits no result.
      credentials: ({ refused } = {}) => {
        this.#note("credentials");
        const login = { username, password };
        return refused && this.#settings.backendUrl ? this.#followMove().then(() => login) : login;
      },
      onMessage: (message, delivery) => this.#track(this.#handle(message, delivery)),
      onGap: () => this.#track(this.#reloadHistory()),
      onStatus: ({ body, status, error }) => this.#note(status, { text: body.text, reason: error?.message }),
      onState: (state) => this.#note("state", { state }),
      onError: ({ code, reasonCode, cause }) => this.#note("error", { code, reasonCode, cause: cause?.message }),
      // The run also sends payloads that are no JSON objects.
      encode: (body) => ("base64" in body ? Buffer.from(body.base64, "base64") : JSON.stringify(body)),
    });
  }

  /** It does not await the reload, because the old client is still waiting for its credentials. */
  async #followMove() {
    const urls = await renewLogin(this.#settings);
    if (String(urls) === String(this.#settings.urls)) return;
    this.#settings.urls = urls;
    this.moved = this.reload();
  }

  /** A tick and the backend's refusal have no text. */
  async #handle({ from, text }, { topic, attempt }) {
    this.#note("handling", { topic, attempt, text });
    if (this.#failuresLeft > 0) {
      this.#failuresLeft -= 1;
      this.#note("failed");
      throw new Error("the run has ordered a failure");
    }
    if (text !== undefined) {
      await this.#texts.writeSlowly({ source: "handler", from, text });
      this.#textsUntilKill -= 1;
      if (this.#textsUntilKill === 0) process.kill(process.pid, "SIGKILL");
    }
    this.#note("handled");
  }

  async #reloadHistory() {
    this.#note("reloading");
    for await (const page of historyPages(this.#settings)) {
      await this.#texts.writeSlowly(...page.map(({ from, text }) => ({ source: "history", from, text })));
    }
    this.#note("reloaded");
  }

  #track(work) {
    this.#running.add(work);
    const forget = () => this.#running.delete(work);
    work.then(forget, forget);
    return work;
  }

  #note(event, details) {
    this.#calls.writeNow({ at: Date.now(), event, ...details });
  }
}

module.exports = { App };
