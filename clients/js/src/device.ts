// Keeps a client connected: one link after another, until the application or a takeover stops it.

import type { Client, Credentials, Options, State } from "./api.js";
import { backOff, type Clock } from "./clock.js";
import { type Context, createContext, randomId } from "./context.js";
import { ClientError } from "./errors.js";
import { EPOCH_TOPIC, Gaps } from "./gaps.js";
import { Inbox } from "./inbox.js";
import { KeepAlive } from "./keep-alive.js";
import type { Delivery, Link, LinkRequest } from "./link.js";
import { Sender } from "./sender.js";
import { subscribe } from "./subscriptions.js";
import { TimeLimit } from "./time-limit.js";

const DEVICE_SESSION_SECS = 30 * 24 * 3600;
const TAB_SESSION_SECS = 120;
const CREDENTIALS_FIRST_MS = 60_000;
const CREDENTIALS_LONGEST_MS = 240_000;
/** A link that lasts this long resets the delay between attempts. */
const STABLE_MS = 5000;
/** A CONNECT without a response may wait this long in a node that is paused. */
const UNANSWERED_MS = 600_000;
const UNANSWERED_MAX = 3;
/** The Reason Codes for a wrong, expired or banned login. */
const REFUSED_LOGIN_CODES = [0x86, 0x87, 0x8a, 0x8c];
const SESSION_TAKEN_OVER = 0x8e;

export class Device<Message> implements Client {
  readonly #context: Context<Message>;
  readonly #open: (request: LinkRequest) => Link;
  readonly #inbox: Inbox<Message>;
  readonly #gaps: Gaps;
  readonly #sender: Sender;
  readonly #keepAlive: KeepAlive;
  readonly #credentialsLimit: TimeLimit;
  readonly #clientId: string;
  readonly #isTab: boolean;
  #state: State = "paused";
  #link: Link | undefined;
  /** Aborts when the client should be offline. */
  #stop = new AbortController();
  /** Resolves when the last link is closed after that. */
  #stopped: Promise<void> = Promise.resolve();
  #skipDelay = new AbortController();
  #urlIndex: number;
  #wasRefused = false;
  /** The times of the latest attempts that got no response. */
  #unanswered: number[] = [];

  constructor(options: Options<Message>, clock: Clock, open: (request: LinkRequest) => Link) {
    this.#context = createContext(options, clock);
    this.#open = open;
    this.#inbox = new Inbox(this.#context);
    this.#gaps = new Gaps(this.#context);
    this.#sender = new Sender(this.#context);
    this.#keepAlive = new KeepAlive(options.mqtt?.keepalive);
    this.#credentialsLimit = new TimeLimit(clock, CREDENTIALS_FIRST_MS, CREDENTIALS_LONGEST_MS);
    this.#clientId = options.clientId ?? `tab-${randomId()}`;
    this.#isTab = options.clientId === undefined;
    this.#urlIndex = Math.floor(clock.random() * options.urls.length);
    // The client id's previous client may have been killed or closed during an attempt.
    if (!this.#isTab) this.#unanswered.push(clock.now());
    if (this.#isTab) globalThis.addEventListener?.("pagehide", this.#leavePage);
    this.resume();
  }

  get state(): State {
    return this.#state;
  }

  async send(topic: string, body: object): Promise<string> {
    if (this.#state === "closed") throw new ClientError("closed", "the client is closed");
    return this.#sender.send(topic, body);
  }

  sendTransient(topic: string, body: object): void {
    this.#sender.sendTransient(topic, body);
  }

  pause(): Promise<void> {
    return this.#halt("paused");
  }

  resume(): void {
    this.#skipDelay.abort();
    if (this.#state !== "paused" && this.#state !== "taken-over") return;
    this.#stop = new AbortController();
    const { signal } = this.#stop;
    this.#stopped = this.#stopped.then(() => this.#keepConnected(signal));
    this.#setState("connecting");
  }

  close(): Promise<void> {
    globalThis.removeEventListener?.("pagehide", this.#leavePage);
    this.#gaps.close();
    return this.#halt("closed");
  }

  /** Frees the tab's session at once. A page that returns from the browser's cache connects again. */
  readonly #leavePage = (): void => this.#link?.disconnect(true);

  #halt(state: State): Promise<void> {
    if (this.#state === "closed") return this.#stopped;
    this.#stop.abort();
    this.#link?.disconnect(this.#isTab && state === "closed");
    this.#setState(state);
    return this.#stopped;
  }

  #setState(state: State): void {
    if (state === this.#state) return;
    this.#state = state;
    const { options, report } = this.#context;
    // The callback may use the client, which `connect` has not returned at first.
    Promise.resolve()
      .then(() => options.onState?.(state))
      .catch((cause) => report(new ClientError("handler", "onState failed", { cause })));
  }

  async #keepConnected(stop: AbortSignal): Promise<void> {
    let failures = 0;
    while (!stop.aborted) {
      this.#skipDelay = new AbortController();
      const credentials = await this.#askForCredentials(stop);
      const connectedMs = credentials && !stop.aborted ? await this.#connect(credentials, stop) : 0;
      failures = connectedMs >= STABLE_MS ? 1 : failures + 1;
      await backOff(this.#context.clock, failures, stop, this.#skipDelay.signal);
    }
  }

  async #askForCredentials(stop: AbortSignal): Promise<Credentials | undefined> {
    const { options, report } = this.#context;
    const refused = this.#wasRefused;
    try {
      const credentials = await this.#credentialsLimit.run((signal) => options.credentials({ refused, signal }), stop);
      if (stop.aborted) return undefined;
      if (typeof credentials?.username !== "string" || typeof credentials.password !== "string") {
        throw new Error("the callback gave no username and password");
      }
      this.#wasRefused = false;
      return { username: credentials.username, password: credentials.password };
    } catch (cause) {
      if (!stop.aborted) report(new ClientError("credentials", "could not get the credentials", { cause }));
      return undefined;
    }
  }

  /** Runs one link to its end. Returns for how many milliseconds it was connected. */
  async #connect(credentials: Credentials, stop: AbortSignal): Promise<number> {
    const { clock } = this.#context;
    const link = this.#openLink(credentials);
    if (!link) return 0;
    this.#link = link;
    const accepted = await link.accepted;
    const acceptedAt = clock.now();
    if (accepted) {
      void this.#subscribe(link);
      void this.#sender.run(link, accepted.maxPacketSize);
    }
    await link.closed;
    if (!accepted && link.endCode === undefined && link.wasOpened) {
      this.#unanswered = [...this.#unanswered, clock.now()].slice(-UNANSWERED_MAX);
    }
    const connectedMs = clock.now() - acceptedAt;
    if (stop.aborted) return connectedMs;
    if (accepted) this.#keepAlive.noteLoss(connectedMs, link.awaitsPingResponse);
    this.#noteLoss(link, accepted !== undefined);
    return connectedMs;
  }

  async #subscribe(link: Link): Promise<void> {
    await subscribe(this.#context, link);
    if (!link.ended.aborted) this.#setState("connected");
  }

  #openLink(credentials: Credentials): Link | undefined {
    const { options, report } = this.#context;
    this.#urlIndex = (this.#urlIndex + 1) % options.urls.length;
    try {
      return this.#open({
        ...credentials,
        url: options.urls[this.#urlIndex] ?? "",
        clientId: this.#clientId,
        sessionSecs: this.#isTab ? TAB_SESSION_SECS : DEVICE_SESSION_SECS,
        mqtt: options.mqtt ?? {},
        keepAliveSecs: this.#keepAlive.secs,
        pingSecs: this.#keepAlive.usualSecs,
        receive: (delivery, readOn) => this.#receive(delivery, readOn),
      });
    } catch (cause) {
      // A browser refuses a `ws:` URL on a page with TLS in this way.
      report(new ClientError("connection", "could not connect", { cause }));
      return undefined;
    }
  }

  #receive(delivery: Delivery, readOn: () => void): void {
    if (delivery.topic !== EPOCH_TOPIC) {
      this.#inbox.push(delivery, readOn);
      return;
    }
    this.#gaps.push(delivery);
    readOn();
  }

  #noteLoss({ endCode: reasonCode, cause }: Link, wasAccepted: boolean): void {
    if (reasonCode === SESSION_TAKEN_OVER && !this.#mayBeOwnAttempt()) {
      void this.#halt("taken-over");
      return;
    }
    // A call of `resume` on the lost link is no reason to hurry now.
    if (wasAccepted) this.#skipDelay = new AbortController();
    // A DISCONNECT with such a code may be for a forbidden message. If the login has ended, the next CONNACK says so.
    this.#wasRefused = !wasAccepted && reasonCode !== undefined && REFUSED_LOGIN_CODES.includes(reasonCode);
    this.#setState("connecting");
    const message = wasAccepted ? "the connection has ended" : "could not connect";
    this.#context.report(
      new ClientError(this.#wasRefused ? "credentials" : "connection", message, { cause, reasonCode }),
    );
  }

  /** A CONNECT that the client has given up can reach the broker late. Each such attempt explains one takeover. */
  #mayBeOwnAttempt(): boolean {
    const now = this.#context.clock.now();
    this.#unanswered = this.#unanswered.filter((at) => now - at < UNANSWERED_MS);
    return this.#unanswered.shift() !== undefined;
  }
}
