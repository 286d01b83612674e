// A storage in the app's SQLite database. It reaches the database through one function, so it needs no library.

import type { ClientStorage } from "./storage.js";

/** Runs one statement with its `?` parameters. Gives the rows as objects, when the statement is committed. */
export type RunSql = (sql: string, parameters: (string | number)[]) => unknown[] | Promise<unknown[]>;

/** Without AUTOINCREMENT, SQLite would use the position of a deleted row again. */
const SCHEMA = [
  `CREATE TABLE IF NOT EXISTS ciqadamq_outbox
    (position INTEGER PRIMARY KEY AUTOINCREMENT, userid TEXT NOT NULL, data TEXT NOT NULL)`,
  "CREATE TABLE IF NOT EXISTS ciqadamq_epochs (userid TEXT PRIMARY KEY, epoch TEXT NOT NULL)",
];

/** Creates the tables `ciqadamq_outbox` and `ciqadamq_epochs` at its first use. It needs SQLite 3.35 or later. */
export function sqlStorage(run: RunSql): ClientStorage {
  let created: Promise<void> | undefined;

  async function createTables(): Promise<void> {
    for (const statement of SCHEMA) await run(statement, []);
  }

  async function query(sql: string, ...parameters: (string | number)[]): Promise<Record<string, unknown>[]> {
    try {
      created ??= createTables();
      await created;
      return (await run(sql, parameters)) as Record<string, unknown>[];
    } catch (error) {
      // The app may have replaced its database, so the next call creates the tables again.
      created = undefined;
      throw error;
    }
  }

  return {
    async append(userid, data) {
      const [row] = await query(
        "INSERT INTO ciqadamq_outbox (userid, data) VALUES (?, ?) RETURNING position",
        userid,
        data,
      );
      if (!row) throw new TypeError("the function for sqlStorage must return the rows of every statement");
      return Number(row.position);
    },
    async read(userid, after) {
      const sql = "SELECT position, data FROM ciqadamq_outbox WHERE userid = ? AND position > ? ORDER BY position";
      const rows = await query(sql, userid, after);
      return rows.map((row) => ({ position: Number(row.position), data: String(row.data) }));
    },
    async remove(userid, position, data) {
      await query("DELETE FROM ciqadamq_outbox WHERE userid = ? AND position = ? AND data = ?", userid, position, data);
    },
    async getEpoch(userid) {
      const [row] = await query("SELECT epoch FROM ciqadamq_epochs WHERE userid = ?", userid);
      return row && String(row.epoch);
    },
    async setEpoch(userid, epoch) {
      await query("INSERT OR REPLACE INTO ciqadamq_epochs (userid, epoch) VALUES (?, ?)", userid, epoch);
    },
    async clear(userid) {
      await query("DELETE FROM ciqadamq_outbox WHERE userid = ?", userid);
      await query("DELETE FROM ciqadamq_epochs WHERE userid = ?", userid);
    },
  };
}
