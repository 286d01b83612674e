/** Keeps the outbox and the epoch of one device. Its tabs share it. */
export interface ClientStorage {
  /** Resolves to the record's position when it is durable. A position is positive, and higher than all before it. */
  append(userid: string, data: string): Promise<number>;
  /** The userid's records with a position above `after`, oldest first. */
  read(userid: string, after: number): Promise<OutboxRecord[]>;
  /** Does nothing if the record is gone. */
  remove(userid: string, position: number): Promise<void>;
  getEpoch(userid: string): Promise<string | undefined>;
  setEpoch(userid: string, epoch: string): Promise<void>;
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
  };
}
