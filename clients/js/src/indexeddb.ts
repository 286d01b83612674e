import type { ClientStorage, OutboxRecord, StorageChannel } from "./storage.js";

const OUTBOX = "outbox";
const EPOCHS = "epochs";

type Row = OutboxRecord & { userid: string };

/** Uses the browser's database of this name. */
export function indexedDbStorage(name = "ciqadamq"): ClientStorage {
  if (typeof indexedDB === "undefined") {
    throw new TypeError("there is no IndexedDB here; set `storage` to your own, or to memoryStorage()");
  }
  let opened: Promise<IDBDatabase> | undefined;

  async function run<Result>(
    store: string,
    mode: IDBTransactionMode,
    act: (store: IDBObjectStore) => IDBRequest<Result>,
  ): Promise<Result> {
    opened ??= open(name);
    let transaction: IDBTransaction;
    try {
      transaction = (await opened).transaction(store, mode, { durability: "strict" });
    } catch {
      // A browser closes the database when its data is cleared, and Safari also in the background.
      opened = open(name);
      transaction = (await opened).transaction(store, mode, { durability: "strict" });
    }
    const request = act(transaction.objectStore(store));
    return new Promise((resolve, reject) => {
      transaction.oncomplete = () => resolve(request.result);
      transaction.onabort = () => reject(transaction.error);
    });
  }

  return {
    async append(userid, data) {
      return Number(await run(OUTBOX, "readwrite", (store) => store.add({ userid, data })));
    },
    async read(userid, after) {
      const later = IDBKeyRange.lowerBound(after, true);
      const records = await run<Row[]>(OUTBOX, "readonly", (store) => store.getAll(later));
      return records.filter((record) => record.userid === userid);
    },
    async remove(userid, position, data) {
      // The keys start again when the site's data is cleared, so another message may have this position now.
      await run(OUTBOX, "readwrite", (store) =>
        deleteWhere(store, position, (record) => record.userid === userid && record.data === data),
      );
    },
    async getEpoch(userid) {
      return run<string | undefined>(EPOCHS, "readonly", (store) => store.get(userid));
    },
    async setEpoch(userid, epoch) {
      await run(EPOCHS, "readwrite", (store) => store.put(epoch, userid));
    },
    async clear(userid) {
      await run(OUTBOX, "readwrite", (store) => deleteWhere(store, undefined, (record) => record.userid === userid));
      await run(EPOCHS, "readwrite", (store) => store.delete(userid));
    },
    openChannel: (userid, receive) => openChannel(JSON.stringify(["ciqadamq", name, userid]), receive),
  };
}

/** Looks at the record with this position, or else at all records. */
function deleteWhere(store: IDBObjectStore, position: number | undefined, fits: (row: Row) => boolean): IDBRequest {
  const request = store.openCursor(position);
  request.onsuccess = () => {
    const cursor = request.result;
    if (cursor && fits(cursor.value)) cursor.delete();
    cursor?.continue();
  };
  return request;
}

function openChannel(name: string, receive: (message: unknown) => void): StorageChannel | undefined {
  if (typeof BroadcastChannel === "undefined") return undefined;
  let channel: BroadcastChannel | undefined = new BroadcastChannel(name);
  channel.onmessage = ({ data }) => receive(data);
  return {
    post: (message) => channel?.postMessage(message),
    close() {
      channel?.close();
      channel = undefined;
    },
  };
}

function open(name: string): Promise<IDBDatabase> {
  return new Promise((resolve, reject) => {
    const request = indexedDB.open(name, 1);
    request.onupgradeneeded = () => {
      request.result.createObjectStore(OUTBOX, { keyPath: "position", autoIncrement: true });
      request.result.createObjectStore(EPOCHS);
    };
    request.onsuccess = () => {
      const database = request.result;
      // An open database would block its deletion.
      database.onversionchange = () => database.close();
      resolve(database);
    };
    request.onerror = () => reject(request.error);
  });
}
