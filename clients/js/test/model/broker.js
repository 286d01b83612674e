// A simulated broker with the sessions of one userid, and the backend behind it.

export const EPOCH_TOPIC = "$session/epoch";
export const INBOX = "chat/u1/inbox";
export const UNREADABLE = "hello";
/** The broker takes the first topic, and refuses each of the others for good in its own way. */
export const TOPICS = { allowed: "chatsync/u1", dropped: "dropped", forbidden: "forbidden", malformed: "malformed" };
/** The broker takes this topic too, while it has a subscriber. */
export const SOMETIMES_HEARD = "receipts/u1";
/** The valid login of another person, who may use none of the topics. */
export const STRANGER = "u2";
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
  hasSubscriber = true;
  /** Each packet takes this much longer. */
  latencyMs = 0;
  /** The number of PUBLISH packets, and of the marks that the sessions have got. */
  counts = { publishes: 0, marks: 0 };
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
    const isSessionPresent = this.sessions.has(clientId);
    const session = this.sessions.get(clientId) ?? { queue: [], filters: new Set(), epoch: ++this.#epochs };
    this.sessions.set(clientId, session);
    session.cancelExpiry?.();
    session.link?.end(0x8e);
    session.link = link;
    session.inFlight = new Set();
    link.accept(this.maxPacketSize, isSessionPresent);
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

  subscribe(link, filters, subscriptionId) {
    const session = this.#sessionOf(link);
    if (!session) return undefined;
    return filters.map((filter) => {
      if (filter.includes(TOPICS.forbidden)) return 0x87;
      if (filter !== EPOCH_TOPIC && this.#simulation.fails()) return 0x80;
      if (filter === INBOX && link.request.username === STRANGER) return 0x87;
      if (filter === EPOCH_TOPIC) session.mark = subscriptionId;
      if (subscriptionId) this.counts.marks += 1;
      session.filters.add(filter);
      if (filter === EPOCH_TOPIC) this.#tellEpoch(session);
      return 1;
    });
  }

  unsubscribe(link, filter) {
    const session = this.#sessionOf(link);
    if (!session) return undefined;
    return session.filters.delete(filter) ? 0 : 0x11;
  }

  /** Returns the Reason Code of PUBACK, unless the connection ends. */
  publish(link, topic, payload, isRepeat) {
    if (!this.#sessionOf(link)) return undefined;
    this.#simulation.check(payload.length < this.maxPacketSize, "the packet is too large");
    this.counts.publishes += 1;
    if (this.outage) return this.outage;
    if (link.request.username === STRANGER) return 0x87;
    if (topic === SOMETIMES_HEARD && !this.hasSubscriber) return 0x10;
    if (topic === TOPICS.allowed || topic === SOMETIMES_HEARD) {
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

  #tellEpoch({ link, filters, epoch, mark }) {
    if (filters.has(EPOCH_TOPIC)) link?.deliver(EPOCH_TOPIC, String(epoch), undefined, mark);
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
