// What the storage knows of the session: its epoch, and the highest mark that this device has given it (see marks.ts).
//
// Both are one text, `EPOCH #MARK`, so that every `ClientStorage` keeps them. Without a mark, the text is the epoch.

import type { Context } from "./context.js";
import { type ClientStorage, memoryStorage } from "./storage.js";
import { Turns } from "./waiting.js";

export const EPOCH_TOPIC = "$session/epoch";

export interface Known {
  epoch: string;
  /** 0 if there is none. */
  mark: number;
}

export class Epochs {
  readonly #context: Context;
  /** A tab's session ends with the tab, and the other tabs have other epochs. */
  readonly #ofTab = memoryStorage();
  readonly #updates = new Turns();

  constructor(context: Context) {
    this.#context = context;
  }

  async read(): Promise<Known> {
    const text = (await this.#storage.getEpoch(this.#context.options.userid)) ?? "";
    const [, epoch = text, mark = 0] = /^(.*) #(\d+)$/.exec(text) ?? [];
    return { epoch, mark: Number(mark) };
  }

  /** Resolves to the new value when it is stored. It writes nothing if `stop` has aborted. */
  update(change: (known: Known) => Known, stop: AbortSignal): Promise<Known | undefined> {
    const { options, work } = this.#context;
    return this.#updates.run(async () => {
      const { epoch, mark } = change(await this.read());
      if (stop.aborted) return undefined;
      await work.track(this.#storage.setEpoch(options.userid, mark === 0 ? epoch : `${epoch} #${mark}`));
      return { epoch, mark };
    });
  }

  get #storage(): ClientStorage {
    return this.#context.options.clientId === undefined ? this.#ofTab : this.#context.storage;
  }
}
