// Decides when a link pings, and when it counts as dead. It has no timer: each method takes the time in milliseconds.
//
// A phone that changes its network gets no error from the old socket, which only falls silent. So a hint from the system
// causes a ping with a short deadline, and so does each request. That ping goes ahead of its request, because behind it
// the ping would wait for the upload and for the broker's commit. The network can also change during an upload, so a
// large message whose confirmation is overdue causes another.
//
// Without `TCP_NODELAY`, the broker's confirmation waits a round trip behind the ping's response, which would halve the
// rate of a run of messages. So a small message that directly follows a confirmation has no ping ahead, and is overdue soon.
//
// A browser cannot tell a slow upload from a dead link. So a ping's time starts when the bytes before it would have left
// on a slow link. No silence may last longer than the Keep Alive allows, which the client raises after such a cut.
//
// A ping's response still waits behind the messages that the broker is sending. The broker sends those in pieces of up
// to 32 kB, and a browser shows only whole pieces, so the deadline is longer while a further piece is expected. Nothing
// announces the first piece. If that one is too slow, the link is cut, and the times double until the message passes.

/** With a new connection, a text still arrives within 5 s. */
const URGENT_MS = 3000;
/** A link's first subscription waits behind the session's backlog, and no user is watching a later one. */
const SUBSCRIBE_MS = 20_000;
/** A piece of 32 kB takes this long at 26 kbit/s. */
const PIECE_MS = 10_000;
/** A read of this size is a message. If it overtakes a ping's response, the next message may do so too. */
const LARGE_READ_BYTES = 1000;
/** The slowest upload that the short times allow for, which is 32 kbit/s. */
const BYTES_PER_MS = 4;
/** A broker's disk may stall for this long before its confirmation is overdue. */
const COMMIT_MS = 10_000;
/** A link that has been quiet for this long has no large message on its way. */
const QUIET_MS = 2000;
/** A response within this time shows that the network is good. */
const QUICK_MS = 1000;
/** A message that leaves this soon after a confirmation continues a run. The app and the storage work in between. */
const RUN_GAP_MS = 250;
/** A larger message always gets its ping ahead. This size takes 1 s at 32 kbit/s. */
const RUN_BYTES_MAX = 4000;
/** A link may be silent for this many Keep Alives, as in the broker (MQTT 5.0 §3.1.2.10). */
const SILENT_PERIODS = 1.5;
/** A timer that is this late shows that the process was suspended or busy, so the response may be unread. */
const LATE_MS = 250;
const GRACE_MS = 1000;
const FACTOR_MAX = 64;

/** Multiplies the short times. All links of a client share it. */
export interface Patience {
  factor: number;
}

export interface Periods {
  /** Infinite if there is no Keep Alive. */
  keepAliveMs: number;
  pingMs: number;
}

export interface Request {
  readonly sentAt: number;
  /** The number of bytes that the link has written up to its end. */
  readonly offset: number;
  /** A SUBACK, or the ping ahead of a request, can overtake the large message for which the previous link was cut. */
  readonly provesSpeed: boolean;
}

interface Ping extends Request {
  /** The time by which the bytes before it have left. */
  readonly leavesAt: number;
  /** For how long the link may be silent. It is infinite if only the Keep Alive limits that. */
  readonly waitMs: number;
}

export class Watchdog {
  readonly #periods: Periods;
  readonly #patience: Patience;
  /** The pings without a response, oldest first. */
  readonly #pings: Ping[] = [];
  #written = 0;
  #confirmed = 0;
  /** The time by which all written bytes have left on a slow link. */
  #uploadEndsAt = Number.NEGATIVE_INFINITY;
  #heardAt: number;
  #pingedAt: number;
  #expectsPiece = false;
  #runEndsAt = Number.NEGATIVE_INFINITY;
  /** The message that needs a ping behind it, unless it is confirmed in time. */
  #awaited: { request: Request; overdueAt: number } | undefined;
  /** After a cut, one ping on a quiet link finds out whether the short times can return to their first values. */
  #hasMeasuredSpeed = false;
  /** Each silence gets one grace period, because all timers of a hidden tab are late. */
  #graceUntil: number | undefined;

  constructor(periods: Periods, patience: Patience, now: number) {
    this.#periods = periods;
    this.#patience = patience;
    this.#heardAt = now;
    this.#pingedAt = now;
  }

  get awaitsPingResponse(): boolean {
    return this.#pings.length > 0;
  }

  /** The time for the next call of `poll`. It may be infinite. */
  get nextAt(): number {
    return Math.min(this.#deadline(), this.#overdueAt(), this.#measureAt(), this.#pingedAt + this.#periods.pingMs);
  }

  /** The caller must do what this returns. */
  poll(now: number): "cut" | "ping" | undefined {
    if (now > this.#deadline() + LATE_MS) this.#graceUntil ??= now + GRACE_MS;
    if (now >= this.#deadline()) {
      this.#patience.factor = Math.min(2 * this.#patience.factor, FACTOR_MAX);
      return "cut";
    }
    if (now < this.nextAt) return undefined;
    const isLate = now >= this.#overdueAt();
    if (isLate) this.#awaited = undefined;
    if (now >= this.#measureAt()) this.#hasMeasuredSpeed = true;
    this.#addPing(now, isLate ? URGENT_MS - QUICK_MS : Number.POSITIVE_INFINITY, true);
    return "ping";
  }

  /** Call it after the packets of a read are handled. Any bytes count, also a part of a packet. */
  noteHeard(now: number, bytes: number, isInsidePacket: boolean): void {
    this.#heardAt = now;
    this.#graceUntil = undefined;
    const isMessage = this.#expectsPiece || bytes >= LARGE_READ_BYTES;
    this.#expectsPiece = isInsidePacket || (isMessage && this.awaitsPingResponse);
  }

  /** For a packet that gets no response. */
  noteWritten(now: number, bytes: number): void {
    this.#written += bytes;
    this.#uploadEndsAt = Math.max(this.#uploadEndsAt, now) + this.#uploadMs(bytes);
  }

  /** With `needsPing`, the caller must write a ping ahead of the request. */
  noteRequest(now: number, bytes: number, isPublish: boolean): { request: Request; needsPing: boolean } {
    const request = { sentAt: now, offset: this.#written + bytes, provesSpeed: isPublish };
    const continuesRun = isPublish && now <= this.#runEndsAt && bytes <= RUN_BYTES_MAX && !this.#awaited;
    if (!continuesRun) this.#addPing(now, isPublish ? URGENT_MS : SUBSCRIBE_MS, false);
    this.noteWritten(now, bytes);
    if (continuesRun) this.#awaited = { request, overdueAt: now + this.#patience.factor * QUICK_MS };
    if (isPublish && bytes > RUN_BYTES_MAX) this.#awaited = { request, overdueAt: this.#uploadEndsAt + COMMIT_MS };
    return { request, needsPing: !continuesRun };
  }

  noteResponse(now: number, request: Request, isPublish: boolean): void {
    if (request === this.#awaited?.request) this.#awaited = undefined;
    if (isPublish) this.#runEndsAt = now + RUN_GAP_MS;
    this.#confirm(now, request);
  }

  notePing(now: number, isUrgent: boolean): void {
    this.#addPing(now, isUrgent ? URGENT_MS : Number.POSITIVE_INFINITY, true);
  }

  notePingResponse(now: number): void {
    const ping = this.#pings.shift();
    if (ping) this.#confirm(now, ping);
  }

  #confirm(now: number, { sentAt, offset, provesSpeed }: Request): void {
    this.#confirmed = Math.max(this.#confirmed, offset);
    this.#uploadEndsAt = Math.min(this.#uploadEndsAt, now + this.#uploadMs(this.#written - this.#confirmed));
    if (provesSpeed && now - sentAt < QUICK_MS) this.#patience.factor = 1;
  }

  #uploadMs(bytes: number): number {
    return (this.#patience.factor * bytes) / BYTES_PER_MS;
  }

  #overdueAt(): number {
    return this.#awaited?.overdueAt ?? Number.POSITIVE_INFINITY;
  }

  #measureAt(): number {
    const isDue = this.#patience.factor > 1 && !this.#hasMeasuredSpeed && !this.awaitsPingResponse && !this.#awaited;
    return isDue ? this.#heardAt + QUIET_MS : Number.POSITIVE_INFINITY;
  }

  #addPing(now: number, waitMs: number, provesSpeed: boolean): void {
    this.#pingedAt = now;
    this.#pings.push({ sentAt: now, offset: this.#written, provesSpeed, waitMs, leavesAt: this.#uploadEndsAt });
  }

  #deadline(): number {
    const earliest = Math.min(...this.#pings.map((ping) => this.#deadlineOf(ping)));
    return Math.max(earliest, this.#graceUntil ?? earliest);
  }

  #deadlineOf({ sentAt, leavesAt, waitMs }: Ping): number {
    const { factor } = this.#patience;
    // A process that wakes up pings late, and that ping needs its time too.
    const usual = Math.max(this.#heardAt + SILENT_PERIODS * this.#periods.keepAliveMs, sentAt + URGENT_MS);
    const responseDue = Math.max(this.#heardAt, sentAt, Math.min(leavesAt, this.#uploadEndsAt)) + factor * waitMs;
    const pieceDue = this.#expectsPiece ? this.#heardAt + factor * PIECE_MS : 0;
    return Math.min(Math.max(responseDue, pieceDue), usual);
  }
}
