"""Keeps each text with the users who may read it, in SQLite. All workers of a machine share the file."""

import json
import sqlite3
from collections.abc import Iterator
from contextlib import closing, contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path

from broker import Json

# After this wait for another writer, the database counts as down.
LOCK_SECS = 3
# A probe must need more space than the longest text, or it would pass on a disk that is too full for that text.
PROBE_BYTES = 1 << 20

SCHEMA = """
CREATE TABLE IF NOT EXISTS texts (
    position INTEGER PRIMARY KEY,
    sender TEXT NOT NULL,
    id TEXT NOT NULL,
    body TEXT NOT NULL,
    UNIQUE (sender, id)
);
CREATE TABLE IF NOT EXISTS recipients (
    userid TEXT NOT NULL,
    position INTEGER NOT NULL REFERENCES texts,
    PRIMARY KEY (userid, position)
) WITHOUT ROWID;
CREATE INDEX IF NOT EXISTS recipients_of_text ON recipients (position);
CREATE TABLE IF NOT EXISTS probe (id INTEGER PRIMARY KEY, filler BLOB NOT NULL);
"""


@dataclass(frozen=True)
class Text:
    body: Json
    # The sender is one of them.
    recipients: list[str]


class Transaction:
    def __init__(self, connection: sqlite3.Connection) -> None:
        self.connection = connection

    def find(self, sender: str, text_id: str) -> Text | None:
        query = "SELECT position, body FROM texts WHERE sender = ? AND id = ?"
        row = self.connection.execute(query, (sender, text_id)).fetchone()
        if row is None:
            return None
        position, body = row
        rows = self.connection.execute("SELECT userid FROM recipients WHERE position = ?", (position,))
        return Text(json.loads(body), [userid for (userid,) in rows])

    def add(self, text: Text) -> None:
        values = (text.body["from"], text.body["id"], json.dumps(text.body))
        position = self.connection.execute("INSERT INTO texts (sender, id, body) VALUES (?, ?, ?)", values).lastrowid
        rows = [(userid, position) for userid in set(text.recipients)]
        self.connection.executemany("INSERT INTO recipients (userid, position) VALUES (?, ?)", rows)


class Database:
    def __init__(self, path: Path) -> None:
        """Only a start creates the file. If it vanishes later, the database is down."""
        self.uri = f"{path.resolve().as_uri()}?mode=rw"
        # This connection stays open. Otherwise SQLite would merge its log at the end of each request.
        self.first_connection = sqlite3.connect(path, timeout=LOCK_SECS)
        # Of the workers that start together, only one can change the mode.
        with suppress(sqlite3.OperationalError):
            self.first_connection.execute("PRAGMA journal_mode = WAL")
        self.first_connection.executescript(SCHEMA)

    @contextmanager
    def transaction(self, writes: bool) -> Iterator[Transaction]:
        """A writer takes its lock at once, because SQLite does not wait for it after a read."""
        with closing(self.connect()) as connection:
            connection.execute("BEGIN IMMEDIATE" if writes else "BEGIN")
            yield Transaction(connection)
            connection.commit()

    def check(self) -> None:
        """Commits a write. A lock or a read would also succeed on a full disk."""
        with self.transaction(writes=True) as transaction:
            transaction.connection.execute("REPLACE INTO probe VALUES (1, randomblob(?))", (PROBE_BYTES,))

    def history(self, userid: str, before: int, limit: int) -> list[Json]:
        """The newest texts of a user below a position."""
        query = """
            SELECT position, body FROM recipients JOIN texts USING (position)
            WHERE userid = ? AND position < ? ORDER BY position DESC LIMIT ?
        """
        with closing(self.connect()) as connection:
            rows = connection.execute(query, (userid, before, limit))
            return [json.loads(body) | {"position": position} for position, body in rows]

    def connect(self) -> sqlite3.Connection:
        return sqlite3.connect(self.uri, uri=True, timeout=LOCK_SECS)
