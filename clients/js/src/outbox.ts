// The messages that the broker has not confirmed, and the reports of their status.
//
// Each tab keeps every message that it has read from the storage until it knows that message's fate, either from the
// broker or from another tab's note.

import type { Outgoing } from "./api.js";
import { type Content, type Entry, toData, toEntry } from "./content.js";
import type { Context } from "./context.js";
import { ClientError } from "./errors.js";
import { Records } from "./records.js";
import type { OutboxRecord } from "./storage.js";
import { type Note, names, Tabs } from "./tabs.js";
import { Trigger, Turns } from "./waiting.js";

/** The limit is for each topic, so that a topic without a subscriber does not take the room of the others. */
const TOPIC_LIMIT = 1000;
/** The whole outbox holds as much as this many full topics. */
const FULL_TOPICS_MAX = 10;
const CANCELLED_MAX = 100;

type Outcome = Pick<Outgoing, "status" | "error">;

export class Outbox {
  /** Oldest first. */
  readonly entries: Entry[] = [];
  /** Fires when the sender may have another message to publish. */
  readonly changed = new Trigger();
  readonly tabs: Tabs;
  readonly #context: Context;
  readonly #records: Records;
  /** The latest cancelled entries. A tab may have had one in flight, so its confirmation can still come. */
  #cancelled: Entry[] = [];
  /** The storage's operations keep the order of the calls to `add`. */
  readonly #operations = new Turns();
  /** Reports never overlap, so that a slow "pending" cannot overwrite "sent". */
  readonly #reports = new Turns();

  constructor(context: Context) {
    this.#context = context;
    this.#records = new Records(context);
    // A read that is under way may yet bring the note's message.
    this.tabs = new Tabs(context, (note) => void this.#operations.run(async () => this.#follow(note)));
    void this.refresh();
  }

  add(id: string, topic: string, content: Content): Promise<void> {
    const data = toData(id, topic, content);
    const adding = this.#operations.run(async () => {
      const earlier = this.entries.find((entry) => entry.id === id && entry.topic === topic);
      if (earlier?.data === data) return;
      if (earlier) throw new ClientError("invalid", "another message in the outbox has this id");
      this.#refuseIfFull(topic);
      try {
        await this.#records.append(data);
      } catch (cause) {
        throw new ClientError("storage", "could not store the message", { cause });
      }
      await this.#read();
    });
    return this.#context.work.track(adding);
  }

  /** Reads what other tabs, or an earlier run of the application, have left. */
  refresh(): Promise<void> {
    return this.#operations.run(() => this.#read());
  }

  /** Resolves when the earlier calls of `add` have ended. */
  stored(): Promise<void> {
    return this.#operations.run(async () => {});
  }

  /** Removes an entry, which the broker has confirmed unless there is a `refusal`. */
  async settle(entry: Entry, refusal?: ClientError): Promise<void> {
    // Each tab learns of a refusal from the broker, with its cause.
    this.tabs.tell(refusal ? "released" : "sent", entry);
    if (!refusal) this.#correctCancelled((cancelled) => cancelled === entry);
    if (!this.entries.includes(entry)) return;
    await this.#finish(entry, refusal ? { status: "refused", error: refusal } : { status: "sent" });
  }

  /** The record goes before the report, so that no kill can send a message that the user has seen as cancelled. */
  async cancel(entry: Entry): Promise<void> {
    try {
      await this.#remove(entry);
    } catch (cause) {
      throw new ClientError("storage", "could not cancel the message", { cause });
    }
    this.tabs.tell("cancelled", entry);
    if (!this.#drop(entry)) return;
    this.#noteCancelled(entry);
    void this.#report(entry, { status: "cancelled" });
  }

  /** Deletes the userid's data, after the messages that `add` is still storing. */
  async clear(): Promise<void> {
    try {
      await this.#operations.run(() => this.#records.clear());
    } catch (cause) {
      throw new ClientError("storage", "could not clear the storage", { cause });
    }
    // This outbox's own channel is closed by now.
    const tabs = new Tabs(this.#context, () => {});
    tabs.tell("cleared");
    tabs.close();
  }

  #refuseIfFull(topic: string): void {
    const limit = this.#context.options.outboxLimit ?? TOPIC_LIMIT;
    const { unreadCount } = this.#records;
    if (this.entries.filter((entry) => entry.topic === topic).length + unreadCount >= limit) {
      throw new ClientError("outbox-full", `the outbox is full for ${topic}`);
    }
    if (this.entries.length + unreadCount >= FULL_TOPICS_MAX * limit) {
      throw new ClientError("outbox-full", "the outbox is full");
    }
  }

  #follow(note: Note): void {
    const { event } = note;
    if (event === "released") {
      this.changed.fire();
      return;
    }
    const isMeant = (entry: Entry): boolean => event === "cleared" || names(note, entry);
    if (event === "sent") this.#correctCancelled(isMeant);
    for (const entry of this.entries.filter(isMeant)) {
      if (event === "cancelled") this.#noteCancelled(entry);
      void this.#finish(entry, { status: event === "sent" ? "sent" : "cancelled" });
    }
    if (this.entries.length === 0) this.tabs.endOthersTurn();
  }

  #noteCancelled(entry: Entry): void {
    this.#cancelled = [...this.#cancelled, entry].slice(-CANCELLED_MAX);
  }

  /** The user must learn that a cancelled message has arrived after all. */
  #correctCancelled(isSent: (entry: Entry) => boolean): void {
    for (const entry of this.#cancelled.filter(isSent)) void this.#report(entry, { status: "sent" });
    this.#cancelled = this.#cancelled.filter((entry) => !isSent(entry));
  }

  /** If the report or the removal does not happen, the next run of the application repeats the message. */
  async #finish(entry: Entry, outcome: Outcome): Promise<void> {
    const { work, report } = this.#context;
    this.#drop(entry);
    const finishing = async (): Promise<void> => {
      if (await this.#report(entry, outcome)) await this.#remove(entry);
    };
    try {
      await work.track(finishing());
    } catch (cause) {
      report(new ClientError("storage", "could not remove a message from the outbox", { cause }));
    }
  }

  async #read(): Promise<void> {
    const { work, report } = this.#context;
    if (work.closed.aborted) return;
    try {
      for (const record of await this.#records.readNew()) this.#admit(record);
    } catch (cause) {
      report(new ClientError("storage", "could not read the outbox", { cause }));
    }
  }

  #admit(record: OutboxRecord): void {
    const entry = toEntry(record);
    if (!entry) {
      this.#context.report(new ClientError("storage", "skipped a damaged record of the outbox"));
      return;
    }
    this.entries.push(entry);
    void this.#report(entry, { status: "pending" });
    this.changed.fire();
  }

  /** Returns whether the entry was there. */
  #drop(entry: Entry): boolean {
    const index = this.entries.indexOf(entry);
    if (index >= 0) this.entries.splice(index, 1);
    this.changed.fire();
    return index >= 0;
  }

  #remove({ position, data }: Entry): Promise<void> {
    const { options, storage } = this.#context;
    return storage.remove(options.userid, position, data);
  }

  /** Resolves to false if the client was closed before the report's turn. */
  #report({ id, topic, body, bytes }: Entry, outcome: Outcome): Promise<boolean> {
    const { options, work, report } = this.#context;
    const reporting = this.#reports.run(async () => {
      if (work.closed.aborted) return false;
      try {
        // The application gets a copy, so that its changes do not reach the broker.
        const copy = { body: JSON.parse(JSON.stringify(body)), ...(bytes && { bytes: bytes.slice() }) };
        await options.onStatus?.({ id, topic, ...copy, ...outcome });
      } catch (cause) {
        report(new ClientError("handler", "onStatus failed", { cause }));
      }
      return true;
    });
    return work.track(reporting);
  }
}
