// What a client does on a link: it subscribes, sends and receives, and finishes its work before it disconnects.

import { unlessAborted } from "./clock.js";
import type { Context } from "./context.js";
import { EPOCH_TOPIC, Epochs } from "./epochs.js";
import { Gaps } from "./gaps.js";
import { Inbox } from "./inbox.js";
import type { Accepted, Delivery, Link } from "./link.js";
import { Marks } from "./marks.js";
import { Sender } from "./sender.js";
import { Subscriptions } from "./subscriptions.js";

export class Traffic<Message> {
  readonly sender: Sender;
  readonly subscriptions: Subscriptions;
  readonly #context: Context<Message>;
  readonly #inbox: Inbox<Message>;
  readonly #gaps: Gaps;
  readonly #marks: Marks;

  constructor(context: Context<Message>) {
    const epochs = new Epochs(context);
    this.#context = context;
    this.#gaps = new Gaps(context, epochs);
    this.#marks = new Marks(context, epochs, this.#gaps);
    this.#inbox = new Inbox(context, () => this.#marks.noteAcknowledgement());
    this.subscriptions = new Subscriptions(context);
    this.sender = new Sender(context);
  }

  receive(delivery: Delivery, readOn: () => void): void {
    if (delivery.topic !== EPOCH_TOPIC) {
      this.#inbox.push(delivery, readOn);
      return;
    }
    this.#gaps.push(delivery);
    readOn();
  }

  /** Resolves to true when the link has its subscriptions, and to false if its login is not the userid's. */
  async start(link: Link, { maxPacketSize, hasSubscriptionIds }: Accepted): Promise<boolean> {
    // A tab's session is never in a backup.
    if (hasSubscriptionIds && this.#context.options.clientId !== undefined) void this.#marks.run(link);
    const isOwnLogin = await this.subscriptions.restore(link, () => void this.sender.run(link, maxPacketSize));
    // The epoch comes last, because it starts a reload, and a message between that reload and the subscriptions would
    // be lost. A session that has this subscription has sent its epoch by now, and a new SUBSCRIBE would erase its mark.
    if (isOwnLogin && !this.#gaps.hasEpochFrom(link)) await this.subscriptions.subscribeToEpoch(link);
    return isOwnLogin;
  }

  /** Sends what it can, for `limitMs` or until `hurry` aborts. A closed client does not wait for its outbox. */
  async finish(link: Link, limitMs: number, hurry: AbortSignal): Promise<void> {
    const { clock, work } = this.#context;
    const timeout = new AbortController();
    const cancel = clock.after(limitMs, () => timeout.abort());
    const limits = [timeout.signal, hurry, link.ended];
    await this.sender.flush(work.closed, ...limits);
    await unlessAborted(this.#marks.flush(link), ...limits);
    cancel();
  }

  close(): void {
    this.sender.close();
    this.subscriptions.close();
  }
}
