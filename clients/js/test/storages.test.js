// The rules of `ClientStorage`, for each storage that Node.js has. The stories in Chromium check IndexedDB.

import assert from "node:assert/strict";
import { test } from "node:test";
import sqlite from "node-sqlite3-wasm";
import { memoryStorage, sqlStorage } from "../dist/index.js";

const onSqlite = (database = new sqlite.Database()) => sqlStorage((sql, parameters) => database.all(sql, parameters));
const dataOf = async (storage, userid, after = 0) => (await storage.read(userid, after)).map(({ data }) => data);

for (const [name, create] of Object.entries({ memoryStorage, sqlStorage: () => onSqlite() })) {
  test(`${name} keeps each userid's records in order, and never repeats a position`, async () => {
    const storage = create();
    const texts = ["'; DROP TABLE ciqadamq_outbox; --", "grüße 👋", "007"];
    const positions = await Promise.all(texts.map((text) => storage.append("u1", text)));
    assert.deepEqual([await dataOf(storage, "u1"), await dataOf(storage, "u2")], [texts, []]);
    assert.deepEqual(await dataOf(storage, "u1", positions[0]), texts.slice(1));
    for (const _ of ["once", "again"]) await storage.remove("u1", positions[2], texts[2]);
    assert.deepEqual(await dataOf(storage, "u1"), texts.slice(0, 2));
    assert.ok((await storage.append("u1", "later")) > positions[2]);
  });

  test(`${name} replaces an epoch, and clears one userid`, async () => {
    const storage = create();
    for (const userid of ["u1", "u2"]) {
      await storage.append(userid, "text");
      for (const epoch of ["1", "002"]) await storage.setEpoch(userid, epoch);
    }
    await storage.clear("u1");
    assert.deepEqual([await dataOf(storage, "u1"), await storage.getEpoch("u1")], [[], undefined]);
    assert.deepEqual([await dataOf(storage, "u2"), await storage.getEpoch("u2")], [["text"], "002"]);
  });
}

test("sqlStorage recovers from dropped tables, and then spares the new record at an old position", async () => {
  const database = new sqlite.Database();
  const storage = onSqlite(database);
  const position = await storage.append("u1", "old");
  database.exec("DROP TABLE ciqadamq_outbox");
  await assert.rejects(storage.read("u1", 0), /no such table/);
  assert.equal(await storage.append("u1", "new"), position);
  await storage.remove("u1", position, "old");
  assert.deepEqual(await dataOf(storage, "u1"), ["new"]);
});
