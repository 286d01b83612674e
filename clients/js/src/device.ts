// Keeps a client connected: one link after another, until the application or a takeover stops it.

import type { Client, Credentials, Options, State } from "./api.js";
import { backOff, type Clock, unlessAborted } from "./clock.js";
import { type Context, createContext, randomId } from "./context.js";
import { ClientError } from "./errors.js";
import { KeepAlive } from "./keep-alive.js";
import type { Link, LinkRequest } from "./link.js";
import type { Patience } from "./mqtt/watchdog.js";
import { TimeLimit } from "./time-limit.js";
import { Traffic } from "./traffic.js";

const DEVICE_SESSION_SECS = 30 * 24 * 3600;
const TAB_SESSION_SECS = 120;
const CREDENTIALS_FIRST_MS = 60_000;
const CREDENTIALS_LONGEST_MS = 240_000;
/** A link that lasts this long resets the delay between attempts. */
const STABLE_MS = 5000;
/** A phone gives an app a few seconds when it goes to the background. */
const LEAVE_MS = 2000;
/** The part of that time which is kept for the DISCONNECT. */
const DISCONNECT_MS = 200;
/** A CONNECT without a response may wait this long in a node that is paused. */
const UNANSWERED_MS = 600_000;
const UNANSWERED_MAX = 3;
/** The Reason Codes for a wrong, expired or banned login. */
const REFUSED_LOGIN_CODES = [0x86, 0x87, 0x8a, 0x8c];
const SESSION_TAKEN_OVER = 0x8e;

export class Device<Message> implements Client {
  readonly #context: Context<Message>;
  readonly #open: (request: LinkRequest) => Link;
  readonly #traffic: Traffic<Message>;
  readonly #patience: Patience = { factor: 1 };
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
  /** Aborts when the client should connect at once. */
  #skipDelay = new AbortController();
  #urlIndex: number;
  #wasRefused = false;
  /** The times of the latest attempts that got no response. */
  #unanswered: number[] = [];

  constructor(options: Options<Message>, clock: Clock, open: (request: LinkRequest) => Link) {
    this.#context = createContext(options, clock);
    this.#open = open;
    this.#traffic = new Traffic(this.#context);
    this.#keepAlive = new KeepAlive(options.mqtt?.keepalive);
    this.#credentialsLimit = new TimeLimit(clock, CREDENTIALS_FIRST_MS, CREDENTIALS_LONGEST_MS);
    this.#clientId = options.clientId ?? `tab-${randomId()}`;
    this.#isTab = options.clientId === undefined;
    this.#urlIndex = Math.floor(clock.random() * options.urls.length);
    // The client id's previous client may have been killed or closed during an attempt.
    if (!this.#isTab) this.#unanswered.push(clock.now());
  }

  get state(): State {
    return this.#state;
  }

  async send(topic: string, body: object): Promise<string> {
    this.#refuseIfClosed();
    return this.#traffic.sender.send(topic, body);
  }

  sendTransient(topic: string, body: object): void {
    this.#traffic.sender.sendTransient(topic, body);
  }

  async cancel(id: string): Promise<boolean> {
    this.#refuseIfClosed();
    return this.#context.work.track(this.#traffic.sender.cancel(id));
  }

  subscribe(filter: string): Promise<void> {
    return this.#traffic.subscriptions.change(filter, true);
  }

  unsubscribe(filter: string): Promise<void> {
    return this.#traffic.subscriptions.change(filter, false);
  }

  pause(): Promise<void> {
    this.#halt("paused");
    return this.#stopped;
  }

  resume(): void {
    if (this.#state === "closed") return;
    this.#traffic.sender.open();
    this.#noteNetworkChange();
    if (this.#state !== "paused" && this.#state !== "taken-over") return;
    this.#stop = new AbortController();
    const { signal } = this.#stop;
    this.#stopped = this.#stopped.then(() => this.#keepConnected(signal));
    this.#setState("connecting");
  }

  async close(options?: { clear?: boolean }): Promise<void> {
    const { work, clock } = this.#context;
    if (this.#state !== "closed") {
      this.#halt("closed");
      const ending = [this.#stopped, work.close(clock)];
      this.#traffic.close();
      this.#stopped = Promise.all(ending).then(() => {});
    }
    await this.#stopped;
    if (options?.clear) await this.#traffic.sender.clear();
  }

  #refuseIfClosed(): void {
    if (this.#state === "closed") throw new ClientError("closed", "the client is closed");
  }

  /** A link on the old network is silent, and a delay after a failure on that network is of no use. */
  readonly #noteNetworkChange = (): void => {
    this.#skipDelay.abort();
    this.#link?.check();
  };

  /** Frees the tab's session at once. A page that returns from the browser's cache connects again. */
  readonly #leavePage = (): void => {
    if (this.#isTab) this.#link?.disconnect(true);
  };

  #listen(method: "addEventListener" | "removeEventListener"): void {
    globalThis[method]?.("online", this.#noteNetworkChange);
    globalThis[method]?.("offline", this.#noteNetworkChange);
    globalThis[method]?.("pagehide", this.#leavePage);
  }

  #halt(state: State): void {
    if (this.#state === "closed") return;
    // From now on, this signal shortens the link's last work.
    if (!this.#stop.signal.aborted) this.#skipDelay = new AbortController();
    this.#stop.abort();
    this.#setState(state);
  }

  #setState(state: State): void {
    if (state === this.#state) return;
    this.#state = state;
    const { options, work, report } = this.#context;
    // The callback may use the client, which `connect` has not returned at first.
    work
      .track(Promise.resolve().then(() => options.onState?.(state)))
      .catch((cause) => report(new ClientError("handler", "onState failed", { cause })));
  }

  async #keepConnected(stop: AbortSignal): Promise<void> {
    let failures = 0;
    this.#listen("addEventListener");
    while (!stop.aborted) {
      this.#skipDelay = new AbortController();
      const credentials = await this.#askForCredentials(stop);
      const connectedMs = credentials && !stop.aborted ? await this.#connect(credentials, stop) : 0;
      failures = connectedMs >= STABLE_MS ? 1 : failures + 1;
      await backOff(this.#context.clock, failures, stop, this.#skipDelay.signal);
    }
    this.#listen("removeEventListener");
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
    const served = this.#serve(link, stop);
    await unlessAborted(link.closed, stop);
    await this.#leave(link);
    const { acceptedAt, isStranger } = await served;
    const wasAccepted = acceptedAt !== undefined;
    if (!wasAccepted && link.endCode === undefined && link.wasOpened) {
      this.#unanswered = [...this.#unanswered, clock.now()].slice(-UNANSWERED_MAX);
    }
    const connectedMs = wasAccepted ? clock.now() - acceptedAt : 0;
    if (isStranger) this.#wasRefused = true;
    if (stop.aborted || isStranger) return connectedMs;
    if (wasAccepted) this.#keepAlive.noteLoss(connectedMs, link.awaitsPingResponse);
    this.#noteLoss(link, wasAccepted);
    return connectedMs;
  }

  /** Finishes the link's work and closes it, both within one limit. */
  async #leave(link: Link): Promise<void> {
    const { clock } = this.#context;
    const deadline = clock.now() + LEAVE_MS;
    if (!link.ended.aborted) await this.#traffic.finish(link, LEAVE_MS - DISCONNECT_MS, this.#skipDelay.signal);
    link.disconnect(this.#isTab && this.#state === "closed", Math.max(deadline - clock.now(), 0));
    await link.closed;
  }

  /** Resolves when the link is in full use, or has ended. */
  async #serve(link: Link, stop: AbortSignal): Promise<{ acceptedAt?: number; isStranger?: boolean }> {
    const { options, clock, report } = this.#context;
    const accepted = await link.accepted;
    if (!accepted) return {};
    const acceptedAt = clock.now();
    const isOwnLogin = await this.#traffic.start(link, accepted);
    if (link.ended.aborted) return { acceptedAt };
    if (!isOwnLogin) {
      report(
        new ClientError("credentials", `the outbox waits, because the login may read no filter of ${options.userid}`),
      );
      // A session that the other person has created would keep the client id from its owner.
      link.disconnect(!accepted.isSessionPresent);
    } else if (!stop.aborted) {
      this.#setState("connected");
    }
    return { acceptedAt, isStranger: !isOwnLogin };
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
        patience: this.#patience,
        receive: (delivery, readOn) => this.#traffic.receive(delivery, readOn),
      });
    } catch (cause) {
      // A browser refuses a `ws:` URL on a page with TLS in this way.
      report(new ClientError("connection", "could not connect", { cause }));
      return undefined;
    }
  }

  #noteLoss({ endCode: reasonCode, cause }: Link, wasAccepted: boolean): void {
    if (reasonCode === SESSION_TAKEN_OVER && !this.#mayBeOwnAttempt()) {
      this.#halt("taken-over");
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
