"""Keeps the accounts, and each text with the users who may read it, in SQLite. A machine's workers share the file."""

import hashlib
import json
import sqlite3
from collections.abc import Iterator
from contextlib import closing, contextmanager, suppress
from dataclasses import astuple, dataclass
from pathlib import Path

from broker import Json, Login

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
CREATE TABLE IF NOT EXISTS accounts (
    userid TEXT PRIMARY KEY,
    name TEXT NOT NULL UNIQUE COLLATE NOCASE,
    password_hash TEXT NOT NULL
);
CREATE TABLE IF NOT EXISTS devices (
    position INTEGER PRIMARY KEY,
    username TEXT NOT NULL UNIQUE,
    userid TEXT NOT NULL,
    password_digest BLOB NOT NULL
);
CREATE INDEX IF NOT EXISTS devices_of_user ON devices (userid);
CREATE TABLE IF NOT EXISTS attempts (key TEXT NOT NULL, at INTEGER NOT NULL);
CREATE INDEX IF NOT EXISTS attempts_by_key ON attempts (key);
CREATE INDEX IF NOT EXISTS attempts_by_time ON attempts (at);
CREATE TABLE IF NOT EXISTS demo_passwords (username TEXT PRIMARY KEY, password TEXT NOT NULL);
"""


@dataclass(frozen=True)
class Text:
    body: Json
    # The sender is one of them.
    recipients: list[str]


@dataclass(frozen=True)
class Account:
    userid: str
    name: str
    password_hash: str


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

    def account(self, userid: str) -> Account | None:
        row = self.connection.execute("SELECT * FROM accounts WHERE userid = ?", (userid,)).fetchone()
        return Account(*row) if row else None

    def account_named(self, name: str) -> Account | None:
        row = self.connection.execute("SELECT * FROM accounts WHERE name = ?", (name,)).fetchone()
        return Account(*row) if row else None

    def add_account(self, account: Account) -> Account:
        self.connection.execute("INSERT INTO accounts VALUES (?, ?, ?)", astuple(account))
        return account

    def devices(self, userid: str) -> list[str]:
        """The usernames, newest first."""
        query = "SELECT username FROM devices WHERE userid = ? ORDER BY position DESC"
        return [username for (username,) in self.connection.execute(query, (userid,))]

    def add_device(self, login: Login) -> None:
        values = (login.username, login.userid, digest(login.password))
        self.connection.execute("REPLACE INTO devices (username, userid, password_digest) VALUES (?, ?, ?)", values)

    def remove_device(self, username: str) -> None:
        self.connection.execute("DELETE FROM devices WHERE username = ?", (username,))

    def attempts(self, key: str) -> list[int]:
        """Their times, in seconds since 1970."""
        return [at for (at,) in self.connection.execute("SELECT at FROM attempts WHERE key = ?", (key,))]

    def add_attempt(self, key: str, at: int) -> None:
        self.connection.execute("INSERT INTO attempts VALUES (?, ?)", (key, at))

    def forget_attempts(self, until: int) -> None:
        self.connection.execute("DELETE FROM attempts WHERE at <= ?", (until,))

    def demo_password(self, username: str) -> str | None:
        row = self.connection.execute("SELECT password FROM demo_passwords WHERE username = ?", (username,)).fetchone()
        return str(row[0]) if row else None

    def keep_demo_password(self, login: Login) -> None:
        self.connection.execute("REPLACE INTO demo_passwords VALUES (?, ?)", (login.username, login.password))


class Database:
    def __init__(self, path: Path) -> None:
        """Only a start creates the file. If it vanishes later, the database is down."""
        self.uri = f"{path.resolve().as_uri()}?mode=rw"
        path.touch(mode=0o600)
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

    def userid_of(self, username: str, password: str) -> str | None:
        """Returns None unless a device has this login."""
        query = "SELECT userid FROM devices WHERE username = ? AND password_digest = ?"
        with closing(self.connect()) as connection:
            row = connection.execute(query, (username, digest(password))).fetchone()
        return str(row[0]) if row else None

    def erase(self, userid: str) -> None:
        """Deletes the account, its devices, the texts that the person has written, and the private ones to them."""
        query = """
            SELECT position FROM recipients JOIN texts USING (position)
            WHERE userid = ? AND userid IN (sender, json_extract(body, '$.to'))
        """
        with self.transaction(writes=True) as transaction:
            connection = transaction.connection
            positions = connection.execute(query, (userid,)).fetchall()
            for table in ("recipients", "texts"):
                connection.executemany(f"DELETE FROM {table} WHERE position = ?", positions)
            for table in ("recipients", "devices", "accounts"):
                connection.execute(f"DELETE FROM {table} WHERE userid = ?", (userid,))
            connection.execute("DELETE FROM attempts WHERE instr(key, ?)", (userid,))
        # SQLite's log still has the deleted rows.
        with closing(self.connect()) as connection:
            connection.execute("PRAGMA wal_checkpoint(TRUNCATE)")

    def connect(self) -> sqlite3.Connection:
        connection = sqlite3.connect(self.uri, uri=True, timeout=LOCK_SECS)
        # Otherwise a deleted row stays in the file until its space is used again.
        connection.execute("PRAGMA secure_delete = ON")
        return connection


def digest(password: str) -> bytes:
    """A device's password is random and long, so it needs no slow hash."""
    return hashlib.sha256(password.encode()).digest()
