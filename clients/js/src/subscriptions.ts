// The filters that the app wants, and the changes to them that the broker has yet to confirm.

import { backOff } from "./clock.js";
import type { Context } from "./context.js";
import { EPOCH_TOPIC } from "./epochs.js";
import { ClientError } from "./errors.js";
import { FIRST_FAILURE_CODE, type Link, TEMPORARY_CODES } from "./link.js";
import { isTopicFilter } from "./packets.js";
import { Trigger } from "./waiting.js";

const UNSPECIFIED_ERROR = 0x80;
const NOT_AUTHORIZED = 0x87;
const CHANGES_MAX = 10_000;
/** One SUBSCRIBE takes this many changes, so that it stays below the broker's limit for a packet. */
const BATCH_MAX = 100;
const SHARED_PREFIX = /^(\$share\/[^/]+|\$queue)\//;

interface Change {
  filter: string;
  isWanted: boolean;
  resolve(): void;
  reject(error: ClientError): void;
}

export class Subscriptions {
  readonly #context: Context;
  readonly #wanted: Set<string>;
  /** In the order of the app's calls. */
  readonly #changes: Change[] = [];
  /** Fires when a change is added or finished. */
  readonly #changed = new Trigger();

  constructor(context: Context) {
    this.#context = context;
    this.#wanted = new Set(context.options.filters);
  }

  change(filter: string, isWanted: boolean): Promise<void> {
    const { work, report } = this.#context;
    const confirmed = new Promise<void>((resolve, reject) => {
      if (work.closed.aborted) throw new ClientError("closed", "the client is closed");
      if (!isTopicFilter(filter) || filter === EPOCH_TOPIC) throw new ClientError("invalid", "the filter is not valid");
      if (this.#changes.length >= CHANGES_MAX) throw new ClientError("subscription", "too many changes are waiting");
      if (!isWanted) this.#wanted.delete(filter);
      this.#changes.push({ filter, isWanted, resolve, reject });
      this.#changed.fire();
    });
    // An app need not await a change that may wait for hours, so `onError` gets the failure too.
    confirmed.catch(report);
    return confirmed;
  }

  close(): void {
    for (const { reject } of this.#changes.splice(0)) reject(new ClientError("closed", "the client is closed"));
  }

  /**
   * Subscribes to all filters, because the session may be new, or may have missed a retained message. That includes
   * the filters that the app has added meanwhile. Further changes are then applied until the link ends.
   *
   * `credentials` can return the login of the next person at this device, and the broker would refuse the userid's
   * messages for good. The userid's own filters reveal that. If the broker forbids all of them, this resolves to false.
   * Otherwise it calls `onOwnLogin` once, as early as it knows.
   */
  async restore(link: Link, onOwnLogin: () => void): Promise<boolean> {
    const additions = this.#additions();
    const filters = [...new Set([...this.#wanted, ...this.#addedFilters()])];
    const own = filters.filter((filter) => ownerOf(filter) === this.#context.options.userid);
    let isOwnLogin = own.length === 0;
    let isApplying = false;
    if (isOwnLogin) onOwnLogin();
    const onCodes = (codes: Map<string, number>): void => {
      const codeOf = (filter: string): number => codes.get(filter) ?? UNSPECIFIED_ERROR;
      const provesLogin = (filter: string): boolean => ![NOT_AUTHORIZED, UNSPECIFIED_ERROR].includes(codeOf(filter));
      // A refused addition goes on waiting, because the login may be the cause, or a waiting `unsubscribe` may make room.
      for (const change of additions) {
        if (codeOf(change.filter) < FIRST_FAILURE_CODE) this.#finish(change, codeOf(change.filter));
      }
      if (!isOwnLogin && own.some(provesLogin)) {
        isOwnLogin = true;
        onOwnLogin();
      }
      if (!isOwnLogin || isApplying) return;
      isApplying = true;
      void this.#applyChanges(link);
    };
    if (filters.length > 0) {
      await this.#subscribe(link, filters, onCodes);
    } else {
      void this.#applyChanges(link);
      // The caller relies on a round trip, after which the broker has sent the session's epoch.
      await link.roundTrip();
    }
    return isOwnLogin;
  }

  /** First waits for the changes so far, so that the reload which the epoch starts covers their filters too. */
  async subscribeToEpoch(link: Link): Promise<void> {
    const [last] = this.#changes.slice(-1);
    while (last && this.#changes.includes(last) && !link.ended.aborted) await this.#changed.next(link.ended);
    await this.#subscribe(link, [EPOCH_TOPIC], () => {});
  }

  /** The waiting calls of `subscribe` that may overtake the other changes, because none of those removes their filter. */
  #additions(): Change[] {
    const removed = new Set(this.#changes.filter(({ isWanted }) => !isWanted).map(({ filter }) => filter));
    return this.#changes.filter(({ filter }) => !removed.has(filter)).slice(0, BATCH_MAX);
  }

  /** The filters whose last waiting change is a call of `subscribe`. */
  #addedFilters(): string[] {
    const lastChanges = new Map(this.#changes.map(({ filter, isWanted }) => [filter, isWanted]));
    return [...lastChanges.keys()].filter((filter) => lastChanges.get(filter)).slice(0, BATCH_MAX);
  }

  /** Runs until the link ends. */
  async #applyChanges(link: Link): Promise<void> {
    let failures = 0;
    while (!link.ended.aborted) {
      const batch = this.#nextBatch();
      const [first] = batch;
      if (!first) {
        await this.#changed.next(link.ended);
        continue;
      }
      const filters = batch.map(({ filter }) => filter);
      const codes = first.isWanted ? await link.subscribe(filters) : [await link.unsubscribe(first.filter)];
      for (const [index, change] of batch.entries()) {
        const reasonCode = codes?.[index] ?? UNSPECIFIED_ERROR;
        // A full quota is final here. A retry would hold up the `unsubscribe` that makes room.
        if (reasonCode !== UNSPECIFIED_ERROR) this.#finish(change, reasonCode);
      }
      failures = batch.some((change) => this.#changes.includes(change)) ? failures + 1 : 0;
      if (failures > 0) await backOff(this.#context.clock, failures, link.ended);
    }
  }

  /** The oldest changes that fit into one packet: a run of additions, or one removal. */
  #nextBatch(): Change[] {
    const oldest = this.#changes.slice(0, BATCH_MAX);
    const firstRemoval = oldest.findIndex(({ isWanted }) => !isWanted);
    return firstRemoval < 0 ? oldest : oldest.slice(0, Math.max(firstRemoval, 1));
  }

  #finish(change: Change, reasonCode: number): void {
    const { filter, isWanted, resolve, reject } = change;
    const index = this.#changes.indexOf(change);
    if (index < 0) return;
    this.#changes.splice(index, 1);
    this.#changed.fire();
    if (reasonCode >= FIRST_FAILURE_CODE) {
      reject(refusalOf(filter, reasonCode));
      return;
    }
    if (isWanted) this.#wanted.add(filter);
    else this.#wanted.delete(filter);
    resolve();
  }

  /** Resolves when each filter has a final response or is no longer wanted, or the link has ended. */
  async #subscribe(link: Link, filters: string[], onCodes: (codes: Map<string, number>) => void): Promise<void> {
    const { clock, report } = this.#context;
    const isWanted = (filter: string): boolean => filter === EPOCH_TOPIC || this.#wanted.has(filter);
    const isAdded = (filter: string): boolean => this.#addedFilters().includes(filter);
    let missing = filters;
    for (let attempt = 1; missing.length > 0; attempt++) {
      const codes = await link.subscribe(missing);
      if (!codes) return;
      const results = new Map(missing.map((filter, index) => [filter, codes[index] ?? FIRST_FAILURE_CODE]));
      for (const [filter, reasonCode] of results) {
        // An addition's own promise reports its refusal.
        if (reasonCode >= FIRST_FAILURE_CODE && isWanted(filter)) report(refusalOf(filter, reasonCode));
      }
      onCodes(results);
      missing = [...results].filter(([, reasonCode]) => TEMPORARY_CODES.includes(reasonCode)).map(([filter]) => filter);
      if (missing.length > 0) await backOff(clock, attempt, link.ended);
      missing = missing.filter((filter) => isWanted(filter) || isAdded(filter));
    }
  }
}

/** The userid to which the broker's ACL grants a filter: the second level, unless the first one starts with `$`. */
function ownerOf(filter: string): string | undefined {
  const inner = filter.replace(SHARED_PREFIX, "");
  return inner.startsWith("$") ? undefined : inner.split("/")[1];
}

function refusalOf(filter: string, reasonCode: number): ClientError {
  return new ClientError("subscription", `the broker refused the filter ${filter}`, { reasonCode });
}
