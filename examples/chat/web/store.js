// Keeps a device's texts in IndexedDB, each under its sender and id. A repeat therefore changes nothing.

/**
 * @typedef {object} Text Each message adds what it knows. A tick can come before its text.
 * @property {string} from
 * @property {string} id
 * @property {string} [text]
 * @property {string} [to]
 * @property {string} [room]
 * @property {number} [at] The backend's time in milliseconds.
 * @property {number} [position] The place in the backend's history. Only a reload gives it.
 * @property {boolean} [isPending] The text is in the outbox.
 * @property {boolean} [isDelivered]
 * @property {string} [refusal] The reason that the client, the broker or the backend has given.
 */
/** @typedef {Text & { arrival: number }} StoredText `arrival` numbers the texts of this device. */

const TEXTS = "texts";
const BY_SENDER_AND_ID = "sender-and-id";

export class Store {
  /** @param {IDBDatabase} database */
  constructor(database) {
    this.database = database;
  }

  /** @param {string} username */
  static async open(username) {
    const request = indexedDB.open(`texts-${username}`);
    request.onupgradeneeded = () => {
      const texts = request.result.createObjectStore(TEXTS, { keyPath: "arrival", autoIncrement: true });
      texts.createIndex(BY_SENDER_AND_ID, ["from", "id"], { unique: true });
    };
    return new Store(await resultOf(request));
  }

  /** @returns {Promise<StoredText[]>} */
  read() {
    return resultOf(this.database.transaction(TEXTS).objectStore(TEXTS).getAll());
  }

  /**
   * Resolves to the changed texts when they are on the disk.
   * @param {Text[]} changes
   * @returns {Promise<StoredText[]>}
   */
  async merge(changes) {
    const transaction = this.database.transaction(TEXTS, "readwrite", { durability: "strict" });
    const texts = transaction.objectStore(TEXTS);
    const merged = [];
    for (const change of changes) {
      const stored = await resultOf(texts.index(BY_SENDER_AND_ID).get([change.from, change.id]));
      const text = { ...stored, ...change };
      merged.push({ ...text, arrival: await resultOf(texts.put(text)) });
    }
    await new Promise((resolve, reject) => {
      transaction.oncomplete = resolve;
      transaction.onabort = () => reject(transaction.error);
    });
    return merged;
  }
}

/**
 * @template Result
 * @param {IDBRequest<Result>} request
 * @returns {Promise<Result>}
 */
function resultOf(request) {
  return new Promise((resolve, reject) => {
    request.onsuccess = () => resolve(request.result);
    request.onerror = () => reject(request.error);
  });
}
