// Keeps what a device has received in IndexedDB, in the order of its arrival.

/** @typedef {import("./receive.js").Entry} Entry */

const STORE = "entries";

export class History {
  /** @param {IDBDatabase} database */
  constructor(database) {
    this.database = database;
  }

  /** @param {string} username */
  static async open(username) {
    const request = indexedDB.open(`chat-${username}`);
    request.onupgradeneeded = () => {
      request.result.createObjectStore(STORE, { autoIncrement: true }).createIndex("key", "key", { unique: true });
    };
    return new History(await resultOf(request));
  }

  /** @returns {Promise<Entry[]>} */
  read() {
    return resultOf(this.database.transaction(STORE).objectStore(STORE).getAll());
  }

  /**
   * Resolves when the entry is on the disk. The unique key keeps a repeat out.
   * @param {Entry} entry
   * @returns {Promise<void>}
   */
  add(entry) {
    return new Promise((resolve, reject) => {
      const transaction = this.database.transaction(STORE, "readwrite", { durability: "strict" });
      transaction.objectStore(STORE).add(entry);
      transaction.oncomplete = () => resolve();
      transaction.onabort = () =>
        transaction.error?.name === "ConstraintError" ? resolve() : reject(transaction.error);
    });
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
