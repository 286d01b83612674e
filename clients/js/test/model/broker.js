// A simulated broker with the sessions of one userid, and the backend behind it.

export const EPOCH_TOPIC = "$session/epoch";
export const INBOX = "chat/u1/inbox";
export const UNREADABLE = "hello";
/** The broker takes the first topic, and refuses each of the others for good in its own way. */
export const TOPICS = { allowed: "chatsync/u1", dropped: "dropped", forbidden: "forbidden", malformed: "malformed" };
const IN_FLIGHT_MAX = 5;

export class Broker {
  /** Every link so far. */
  links = [];
  /** The bodies that the broker has stored, with their repeats. */
  accepted = [];
  /** The backend has sent the messages with the numbers below this one. */
  historyLength = 0;
  password = "0";
  maxPacketSize = 1000;
  /** The Reason Code with which each request is refused for now, if any. */
  outage;
  /** While this is a list, each CONNECT waits in it. */
  stalled;
  sessions = new Map();
  #simulation;
  #epochs = 0;

  constructor(simulation) {
    this.#simulation = simulation;
  }

  /** Sends the next message of the history, or one that is not JSON. */
  say(isReadable = true) {
    const message = { number: isReadable ? this.historyLength++ : undefined };
    for (const session of this.sessions.values()) {
      if (session.filters.has(INBOX)) session.queue.push(message);
      this.#deliver(session);
    }
  }

  purge(session) {
    session.queue = [];
    session.epoch = ++this.#epochs;
    this.#tellEpoch(session);
  }

  connect(link) {
    const { clientId, password } = link.request;
    if (this.stalled) return this.stalled.push(link);
    if (this.outage) return link.end(0x88);
    if (password !== this.password) return link.end(0x86);
    const session = this.sessions.get(clientId) ?? { queue: [], filters: new Set(), epoch: ++this.#epochs };
    this.sessions.set(clientId, session);
    session.cancelExpiry?.();
    session.link?.end(0x8e);
    session.link = link;
    session.inFlight = new Set();
    link.accept(this.maxPacketSize);
    this.#tellEpoch(session);
    this.#deliver(session);
  }

  disconnect(link, endsSession) {
    const session = this.#sessionOf(link);
    if (!session) return;
    const { clientId, sessionSecs } = link.request;
    session.link = undefined;
    const lastsMs = endsSession ? 0 : sessionSecs * 1000;
    session.cancelExpiry = this.#simulation.after(lastsMs, () => this.sessions.delete(clientId));
  }

  subscribe(link, filters) {
    const session = this.#sessionOf(link);
    if (!session) return undefined;
    return filters.map((filter) => {
      if (filter === TOPICS.forbidden) return 0x87;
      if (filter !== EPOCH_TOPIC && this.#simulation.fails()) return 0x80;
      session.filters.add(filter);
      if (filter === EPOCH_TOPIC) this.#tellEpoch(session);
      return 1;
    });
  }

  /** Returns the Reason Code of PUBACK, unless the connection ends. */
  publish(link, topic, payload, isRepeat) {
    if (!this.#sessionOf(link)) return undefined;
    this.#simulation.check(payload.length < this.maxPacketSize, "the packet is too large");
    if (this.outage) return this.outage;
    if (topic === TOPICS.allowed) {
      this.accepted.push(JSON.parse(new TextDecoder().decode(payload)));
      return 0;
    }
    if (topic === TOPICS.dropped || (topic === TOPICS.forbidden && isRepeat)) return 0x87;
    link.end(topic === TOPICS.forbidden ? 0x87 : 0x99);
    this.disconnect(link, false);
    return undefined;
  }

  #sessionOf(link) {
    const session = this.sessions.get(link.request.clientId);
    return session?.link === link ? session : undefined;
  }

  #tellEpoch({ link, filters, epoch }) {
    if (filters.has(EPOCH_TOPIC)) link?.deliver(EPOCH_TOPIC, String(epoch));
  }

  /** Each payload names its link, so that the app can tell a repeat from the first delivery. */
  #deliver(session) {
    const { link, inFlight } = session;
    if (!link) return;
    for (const message of session.queue.slice(0, IN_FLIGHT_MAX).filter((queued) => !inFlight.has(queued))) {
      inFlight.add(message);
      const text = message.number === undefined ? UNREADABLE : JSON.stringify({ ...message, link: link.number });
      link.deliver(INBOX, text, () => {
        if (session.link !== link) return;
        session.queue = session.queue.filter((queued) => queued !== message);
        this.#deliver(session);
      });
    }
  }
}
