/** Keeps the outbox and the epoch of one device. Its tabs share it. */
export interface ClientStorage {
  /** Resolves to the record's position when it is durable. A position is positive, and higher than all before it. */
  append(userid: string, data: string): Promise<number>;
  /** The userid's records with a position above `after`, oldest first. */
  read(userid: string, after: number): Promise<OutboxRecord[]>;
  /** Does nothing if the record is gone. If positions can start again, it must also compare the record's `data`. */
  remove(userid: string, position: number, data: string): Promise<void>;
  getEpoch(userid: string): Promise<string | undefined>;
  setEpoch(userid: string, epoch: string): Promise<void>;
  /** Deletes the userid's records and epoch. Without it, the client removes each record, and stores an empty epoch. */
  clear?(userid: string): Promise<void>;
  /** Connects the userid's clients that use this storage at the same time. Without it, each sends every message. */
  openChannel?(userid: string, receive: (message: unknown) => void): StorageChannel | undefined;
}

export interface StorageChannel {
  /** Gives a JSON object to all other clients. It does nothing after `close`. */
  post(message: object): void;
  close(): void;
}

export interface OutboxRecord {
  position: number;
  data: string;
}

/** Its outbox ends with the process. */
export function memoryStorage(): ClientStorage {
  const records = new Map<number, OutboxRecord & { userid: string }>();
  const epochs = new Map<string, string>();
  let position = 0;
  return {
    async append(userid, data) {
      position += 1;
      records.set(position, { userid, position, data });
      return position;
    },
    async read(userid, after) {
      return [...records.values()].filter((record) => record.userid === userid && record.position > after);
    },
    async remove(_userid, position) {
      records.delete(position);
    },
    async getEpoch(userid) {
      return epochs.get(userid);
    },
    async setEpoch(userid, epoch) {
      epochs.set(userid, epoch);
    },
    async clear(userid) {
      for (const record of records.values()) if (record.userid === userid) records.delete(record.position);
      epochs.delete(userid);
    },
  };
}
