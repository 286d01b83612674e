// The notes between the tabs that share an outbox.
//
// Tabs take no lock, because a frozen tab would keep it, and a page without TLS has none. Each tab may publish every
// message, and the backend ignores the repeats. The notes make those repeats rare, and tell of a cancelled message.
//
// A tab claims the message that it has in flight, and renews that claim until the broker has responded. The other tabs
// wait for the outcome before they publish or cancel that message. The claim of a frozen or killed tab lapses.
// A tab on a dead link goes on renewing its claim, so the others publish the message too after a few seconds.

import type { Entry } from "./content.js";
import { type Context, randomId } from "./context.js";
import type { StorageChannel } from "./storage.js";

/** A tab leaves the outbox to another one for this long after that one's latest publish. */
const TURN_MS = 1000;
const RENEW_MS = 1000;
/** A browser delays the timers of a hidden tab by up to a second. */
const CLAIM_MS = 2500;
/** A claim keeps another tab from publishing for this long. */
const PATIENCE_MS = 5000;

export interface Note {
  /** `publishing` makes or renews a claim. `released` ends it, and leaves the message in the outbox. */
  event: "publishing" | "released" | "sent" | "cancelled" | "cleared";
  /** These two name the message. */
  position?: number;
  id?: string;
}

export function names({ position, id }: Note, entry: Pick<Note, "position" | "id">): boolean {
  return entry.position === position && entry.id === id;
}

export class Tabs {
  readonly #context: Context;
  readonly #channel: StorageChannel | undefined;
  readonly #name = randomId();
  #othersTurnUntil = 0;
  /** The latest claim of another tab. */
  #claim: (Note & { since: number; until: number }) | undefined;

  constructor(context: Context, onNote: (note: Note) => void) {
    this.#context = context;
    this.#channel = context.storage.openChannel?.(context.options.userid, (message) => {
      const { from, ...note } = Object(message) as Note & { from: string };
      const now = context.clock.now();
      const known = this.#claim && names(note, this.#claim) ? this.#claim : undefined;
      const isProgress = note.event === "sent" || (note.event === "publishing" && !known);
      // If two tabs begin together, only the one with the higher name waits.
      if (from < this.#name && isProgress) this.#othersTurnUntil = now + TURN_MS;
      if (note.event === "released" && known) this.#claim = undefined;
      if (note.event === "publishing") this.#claim = { ...note, since: known?.since ?? now, until: now + CLAIM_MS };
      else onNote(note);
    });
  }

  /** Call it when the outbox is empty. The other tab does not know of the next message that this one adds. */
  endOthersTurn(): void {
    this.#othersTurnUntil = 0;
  }

  /** For how long another tab counts as having this entry in flight. */
  claimedMs(entry: Entry): number {
    return this.#claim && names(this.#claim, entry) ? Math.max(this.#claim.until - this.#context.clock.now(), 0) : 0;
  }

  /** For how long this tab should not publish this entry. */
  waitMs(entry: Entry): number {
    const now = this.#context.clock.now();
    const patienceMs = (this.#claim?.since ?? now) + PATIENCE_MS - now;
    return Math.max(this.#othersTurnUntil - now, Math.min(this.claimedMs(entry), patienceMs));
  }

  /** Claims the entry while `publish` runs. The caller then tells the outcome. */
  async claim<Value>(entry: Entry, publish: () => Promise<Value>): Promise<Value> {
    let cancel = (): void => {};
    const renew = (): void => {
      this.tell("publishing", entry);
      cancel = this.#context.clock.after(RENEW_MS, renew);
    };
    if (this.#channel) renew();
    try {
      return await publish();
    } finally {
      cancel();
    }
  }

  tell(event: Note["event"], entry?: Entry): void {
    this.#channel?.post({ from: this.#name, event, position: entry?.position, id: entry?.id });
  }

  close(): void {
    this.#channel?.close();
  }
}
