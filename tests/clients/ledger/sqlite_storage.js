// The package's `sqlStorage` on a SQLite file. The ledger cannot read that file, so a second one lists the changes.

const fs = require("node:fs");
const { setTimeout } = require("node:timers/promises");

const { LineFile } = require("./line_file.js");

/** A statement waits up to this long before and after it runs, so that a kill can fall on either side. */
const DELAY_MAX_MS = 4;

function sqliteStorage(path) {
  // Only the devices with this storage pay for loading SQLite.
  const { sqlStorage } = require("ciqadamq-client");
  const { Database } = require("node-sqlite3-wasm");
  // This build of SQLite locks with a directory, which a killed process leaves behind.
  fs.rmSync(`${path}.db.lock`, { recursive: true, force: true });
  const database = new Database(`${path}.db`);
  database.exec("PRAGMA locking_mode = EXCLUSIVE; PRAGMA journal_mode = WAL");

  const changes = new LineFile(path);
  const listed = new Set();
  for (const { change, position } of changes.read()) {
    if (change === "append") listed.add(position);
    else listed.delete(position);
  }

  /** Compares with the table itself, because a kill may have come between a statement and its line. */
  function listChanges() {
    const stored = new Set(database.all("SELECT position FROM ciqadamq_outbox").map(({ position }) => position));
    for (const position of new Set([...listed, ...stored])) {
      if (stored.has(position) === listed.has(position)) continue;
      changes.writeNow({ change: stored.has(position) ? "append" : "remove", position });
      if (!listed.delete(position)) listed.add(position);
    }
  }

  return sqlStorage(async (sql, parameters) => {
    await setTimeout(Math.random() * DELAY_MAX_MS);
    const rows = database.all(sql, parameters);
    listChanges();
    await setTimeout(Math.random() * DELAY_MAX_MS);
    return rows;
  });
}

module.exports = { sqliteStorage };
