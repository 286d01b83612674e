"""Keeps each user's cell, called the user's home, in further tables of the database.

A user without a row lives in the first cell. The database of a site with one cluster therefore needs no migration.
"""

import json
import time
from contextlib import closing

from cell_settings import FIRST
from database import Database, Transaction
from settings import SettingsError

SCHEMA = """
CREATE TABLE IF NOT EXISTS homes (userid TEXT PRIMARY KEY, cell TEXT NOT NULL) WITHOUT ROWID;
-- The cells with which the backend has last started. It cannot serve a user in any other.
CREATE TABLE IF NOT EXISTS served_cells (cell TEXT PRIMARY KEY) WITHOUT ROWID;
CREATE TABLE IF NOT EXISTS moves (userid TEXT PRIMARY KEY, until REAL NOT NULL) WITHOUT ROWID;

-- A text's split is the home that each recipient had when the text was stored. A retry must use the same split,
-- because the broker takes a message with other userids for a new one. The triggers write the split in the
-- transaction that stores the text.
CREATE TABLE IF NOT EXISTS splits (
    position INTEGER NOT NULL,
    userid TEXT NOT NULL,
    cell TEXT NOT NULL,
    PRIMARY KEY (position, userid)
) WITHOUT ROWID;
CREATE TRIGGER IF NOT EXISTS store_split AFTER INSERT ON recipients BEGIN
    INSERT INTO splits SELECT NEW.position, userid, cell FROM homes WHERE userid = NEW.userid;
END;
CREATE TRIGGER IF NOT EXISTS erase_split AFTER DELETE ON recipients BEGIN
    DELETE FROM splits WHERE position = OLD.position AND userid = OLD.userid;
END;
"""


def prepare(database: Database, cells: list[str]) -> None:
    """Records the cells of a starting backend. A site of one cluster gets no tables."""
    if len(cells) > 1:
        with closing(database.connect()) as connection:
            connection.executescript(SCHEMA)
    with database.transaction(writes=False) as transaction:
        if not Directory(transaction).exists():
            return
    with database.transaction(writes=True) as transaction:
        directory = Directory(transaction)
        if missing := directory.inhabited_cells() - set(cells):
            raise SettingsError(f"CHAT_CELLS lacks {', '.join(sorted(missing))}, where users live")
        directory.set_served_cells(cells)


class Directory:
    """Reads and writes those tables within a transaction."""

    def __init__(self, transaction: Transaction) -> None:
        self.connection = transaction.connection

    def exists(self) -> bool:
        return self.connection.execute("SELECT 1 FROM sqlite_master WHERE name = 'served_cells'").fetchone() is not None

    def inhabited_cells(self) -> set[str]:
        """A sign-up that has failed can leave a home without a user."""
        query = """SELECT DISTINCT cell FROM homes
            WHERE userid IN (SELECT userid FROM accounts UNION SELECT userid FROM devices)"""
        return {cell for (cell,) in self.connection.execute(query)}

    def served_cells(self) -> set[str]:
        if not self.exists():
            return {FIRST}
        return {cell for (cell,) in self.connection.execute("SELECT cell FROM served_cells")}

    def set_served_cells(self, cells: list[str]) -> None:
        self.connection.execute("DELETE FROM served_cells")
        self.connection.executemany("INSERT INTO served_cells VALUES (?)", [(cell,) for cell in cells])

    def home(self, userid: str) -> str:
        return self.homes([userid]).get(userid, FIRST)

    def homes(self, userids: list[str]) -> dict[str, str]:
        """The result lacks the users of the first cell."""
        query = "SELECT userid, cell FROM homes WHERE userid IN (SELECT value FROM json_each(?))"
        return dict(self.connection.execute(query, (json.dumps(userids),)))

    def split(self, sender: str, text_id: str) -> dict[str, str]:
        """Like `homes`, for the recipients of a text at the time when it was stored."""
        query = "SELECT userid, cell FROM texts JOIN splits USING (position) WHERE sender = ? AND id = ?"
        return dict(self.connection.execute(query, (sender, text_id)))

    def set_home(self, userid: str, cell: str) -> None:
        if cell == FIRST:
            self.connection.execute("DELETE FROM homes WHERE userid = ?", (userid,))
        else:
            self.connection.execute("REPLACE INTO homes VALUES (?, ?)", (userid, cell))

    def moving_until(self, userid: str) -> float | None:
        """The time limit of the user's current move, in seconds since 1970."""
        query = "SELECT until FROM moves WHERE userid = ? AND until > ?"
        row = self.connection.execute(query, (userid, time.time())).fetchone()
        return float(row[0]) if row else None

    def begin_move(self, userid: str, until: float) -> None:
        self.connection.execute("REPLACE INTO moves VALUES (?, ?)", (userid, until))

    def end_move(self, userid: str, until: float) -> None:
        """A later move of the same user has another time limit, and goes on."""
        self.connection.execute("DELETE FROM moves WHERE userid = ? AND until = ?", (userid, until))

    def forget(self, userid: str) -> None:
        for table in ("homes", "moves"):
            self.connection.execute(f"DELETE FROM {table} WHERE userid = ?", (userid,))
