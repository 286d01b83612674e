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
CREATE TABLE IF NOT EXISTS former_homes (
    userid TEXT NOT NULL,
    cell TEXT NOT NULL,
    PRIMARY KEY (userid, cell)
) WITHOUT ROWID;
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
    """Checks that the settings name all cells that the database knows, and creates the tables if there are several."""
    with database.transaction(writes=False) as transaction:
        missing = Directory(transaction).cells() - set(cells)
    if missing:
        raise SettingsError(f"CHAT_CELLS lacks {', '.join(sorted(missing))}, where users live or have lived")
    if len(cells) > 1:
        with closing(database.connect()) as connection:
            connection.executescript(SCHEMA)


class Directory:
    """Reads and writes those tables within a transaction."""

    def __init__(self, transaction: Transaction) -> None:
        self.connection = transaction.connection

    def cells(self) -> set[str]:
        """The cells in which a user lives or has lived. The tables need not exist yet."""
        if not self.connection.execute("SELECT 1 FROM sqlite_master WHERE name = 'former_homes'").fetchone():
            return set()
        rows = self.connection.execute("SELECT cell FROM homes UNION SELECT cell FROM former_homes")
        return {cell for (cell,) in rows}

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

    def former_homes(self, userid: str) -> set[str]:
        """The user may have returned to one of them."""
        return {
            cell for (cell,) in self.connection.execute("SELECT cell FROM former_homes WHERE userid = ?", (userid,))
        }

    def set_home(self, userid: str, cell: str) -> None:
        if cell == FIRST:
            self.connection.execute("DELETE FROM homes WHERE userid = ?", (userid,))
        else:
            self.connection.execute("REPLACE INTO homes VALUES (?, ?)", (userid, cell))

    def add_former_home(self, userid: str, cell: str) -> None:
        self.connection.execute("REPLACE INTO former_homes VALUES (?, ?)", (userid, cell))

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
        for table in ("homes", "former_homes", "moves"):
            self.connection.execute(f"DELETE FROM {table} WHERE userid = ?", (userid,))
