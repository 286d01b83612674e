// The messages that the broker has not confirmed, in the storage and in memory.
//
// Tabs share the storage without a lock. Each tab publishes every message that it has read from there, in the order of
// the storage, so it learns each one's fate itself. The backend ignores the repeats.

import type { Body, Outgoing } from "./api.js";
import { type Context, isBody, isName } from "./context.js";
import { ClientError } from "./errors.js";
import type { OutboxRecord } from "./storage.js";

const LIMIT = 1000;

export interface Entry {
  position: number;
  id: string;
  topic: string;
  body: Body;
}

export class Outbox {
  readonly #context: Context;
  readonly #entries: Entry[] = [];
  /** The position of the last record that this tab has read. */
  #position = 0;
  /** This tab's records that it has yet to read. Another tab may remove them first. */
  #appended: OutboxRecord[] = [];
  /** The tail of the storage's operations, which keeps the order of the calls to `add`. */
  #operations: Promise<unknown> = Promise.resolve();
  #reports: Promise<void> = Promise.resolve();
  #grown = new AbortController();

  constructor(context: Context) {
    this.#context = context;
    void this.refresh();
  }

  get head(): Entry | undefined {
    return this.#entries[0];
  }

  /** Aborts when the outbox gets another entry. */
  get grown(): AbortSignal {
    return this.#grown.signal;
  }

  add(id: string, topic: string, body: Body): Promise<void> {
    const { options, storage } = this.#context;
    const data = JSON.stringify({ id, topic, body });
    return this.#inTurn(async () => {
      const earlier = this.#entries.find((entry) => entry.id === id && entry.topic === topic);
      if (earlier && JSON.stringify(earlier.body) === JSON.stringify(body)) return;
      if (earlier) throw new ClientError("invalid", "another message in the outbox has this id");
      if (this.#entries.length + this.#appended.length >= (options.outboxLimit ?? LIMIT)) {
        throw new ClientError("outbox-full", "the outbox is full");
      }
      try {
        this.#appended.push({ position: await storage.append(options.userid, data), data });
      } catch (cause) {
        throw new ClientError("storage", "could not store the message", { cause });
      }
      await this.#read();
    });
  }

  /** Reads what other tabs, or an earlier run of the application, have left. */
  refresh(): Promise<void> {
    return this.#inTurn(() => this.#read());
  }

  /** Removes the head, which the broker has confirmed unless there is a `refusal`. */
  async settle(refusal?: ClientError): Promise<void> {
    const entry = this.#entries.shift();
    if (!entry) return;
    await this.#report(entry, refusal ? { status: "refused", error: refusal } : { status: "sent" });
    await this.#remove(entry.position);
  }

  #inTurn(operation: () => Promise<void>): Promise<void> {
    const result = this.#operations.then(operation);
    // The caller gets the failure.
    this.#operations = result.catch(() => {});
    return result;
  }

  async #read(): Promise<void> {
    const { options, storage, report } = this.#context;
    let stored: OutboxRecord[];
    try {
      stored = await storage.read(options.userid, this.#position);
    } catch (cause) {
      report(new ClientError("storage", "could not read the outbox", { cause }));
      return;
    }
    const removed = this.#appended.filter((own) => !stored.some((record) => record.position === own.position));
    this.#appended = [];
    for (const record of [...stored, ...removed].sort((first, second) => first.position - second.position)) {
      this.#position = record.position;
      this.#admit(record);
    }
  }

  #admit(record: OutboxRecord): void {
    const entry = parse(record);
    if (!entry) {
      this.#context.report(new ClientError("storage", "skipped a damaged record of the outbox"));
      return;
    }
    this.#entries.push(entry);
    void this.#report(entry, { status: "pending" });
    this.#grown.abort();
    this.#grown = new AbortController();
  }

  /** After a failure, the next run of the application repeats the message. */
  async #remove(position: number): Promise<void> {
    const { options, storage, report } = this.#context;
    try {
      await storage.remove(options.userid, position);
    } catch (cause) {
      report(new ClientError("storage", "could not remove a message from the outbox", { cause }));
    }
  }

  /** Reports never overlap, so that a slow "pending" cannot overwrite "sent". */
  #report({ id, topic, body }: Entry, outcome: Pick<Outgoing, "status" | "error">): Promise<void> {
    const { options, report } = this.#context;
    this.#reports = this.#reports.then(async () => {
      try {
        // The application gets a copy, so that its changes do not reach the broker.
        await options.onStatus?.({ id, topic, body: JSON.parse(JSON.stringify(body)), ...outcome });
      } catch (cause) {
        report(new ClientError("handler", "onStatus failed", { cause }));
      }
    });
    return this.#reports;
  }
}

function parse({ position, data }: OutboxRecord): Entry | undefined {
  try {
    const { id, topic, body } = JSON.parse(data);
    return isName(id) && isName(topic) && isBody(body) ? { position, id, topic, body } : undefined;
  } catch {
    return undefined;
  }
}
