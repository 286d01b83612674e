// The outbox's records in the storage. It tells which of them this client has not seen yet.
//
// A position alone does not identify a record, because IndexedDB's keys start again when the user clears the site's
// data. So a record counts as seen only if its data is the same too.

import type { Context } from "./context.js";
import type { OutboxRecord } from "./storage.js";

/** Only a read of all records shows which ones are gone, so there is one after this many new records. */
const SEEN_GROWTH_MAX = 1000;

/** Its calls must not overlap. */
export class Records {
  readonly #context: Context;
  /** The data by position, of the records that may still be stored. */
  #seen = new Map<number, string>();
  #seenMax = SEEN_GROWTH_MAX;
  /** The last record of the latest read. */
  #newest: OutboxRecord | undefined;
  /** This client's records that it has yet to read. Another tab may remove them first. */
  #appended: OutboxRecord[] = [];

  constructor(context: Context) {
    this.#context = context;
  }

  get unreadCount(): number {
    return this.#appended.length;
  }

  async append(data: string): Promise<void> {
    const { options, storage } = this.#context;
    const position = await storage.append(options.userid, data);
    this.#seen.delete(position);
    this.#appended.push({ position, data });
  }

  /** Returns each record once, oldest first. */
  async readNew(): Promise<OutboxRecord[]> {
    const { options, storage } = this.#context;
    // While the newest record is still there, the positions have not started again, and the older ones need no read.
    const tail = this.#newest ? await storage.read(options.userid, this.#newest.position - 1) : [];
    const isTailEnough = isSame(tail[0], this.#newest) && this.#seen.size <= this.#seenMax;
    const stored = isTailEnough ? tail : await storage.read(options.userid, 0);

    const unseen = stored.filter(({ position, data }) => this.#seen.get(position) !== data);
    const removed = this.#appended.filter((own) => !stored.some((record) => isSame(record, own)));
    if (!isTailEnough) {
      this.#seen = new Map();
      this.#seenMax = stored.length + SEEN_GROWTH_MAX;
    }
    for (const { position, data } of stored) this.#seen.set(position, data);
    this.#newest = stored[stored.length - 1];
    this.#appended = [];
    return [...removed, ...unseen].sort((first, second) => first.position - second.position);
  }

  /** Also deletes the epoch. */
  async clear(): Promise<void> {
    const { options, storage } = this.#context;
    const { userid } = options;
    if (storage.clear) return storage.clear(userid);
    for (const { position, data } of await storage.read(userid, 0)) await storage.remove(userid, position, data);
    await storage.setEpoch(userid, "");
  }
}

function isSame(first: OutboxRecord | undefined, second: OutboxRecord | undefined): boolean {
  return first !== undefined && first.position === second?.position && first.data === second.data;
}
