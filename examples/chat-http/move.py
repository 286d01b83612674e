"""Moves a user to another cell, while the backend runs. It needs the backend's settings and database."""

import argparse
import sqlite3
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from broker import Broker, BrokerError, Json
from cell_directory import Directory
from cell_settings import load_cells
from chat import ID
from database import Database
from output import say
from settings import SettingsError, load

# This is the longest time for which the broker lets a failed text wait for its retry.
DRAIN_SECS = 30
POLL_SECS = 0.2
# If this program is killed, the user can connect to the old cell again after this time.
MOVE_SECS = 90


class MoveError(Exception):
    """The user stays in the old cell."""


def move(database: Database, brokers: dict[str, Broker], userid: str, target: str) -> None:
    """The devices need no notice. The old cell refuses them, so they ask the backend, which names the new cell."""
    source = find_home(database, userid)
    if source == target:
        return
    # These calls also show that both cells respond, before any device is disconnected.
    for cell in (source, target):
        if state_of(brokers[cell], userid)["disabled"]:
            raise MoveError(f"{userid} is banned in the cell {cell}")
    with locked_out(database, userid) as until:
        brokers[source].erase(userid)
        # After a restore, a device can be in the target already. It has missed texts, so it needs a new session too.
        brokers[target].erase(userid)
        wait_for_texts(brokers[source], userid)
        with database.transaction(writes=True) as transaction:
            directory = Directory(transaction)
            if directory.moving_until(userid) != until or directory.home(userid) != source:
                raise MoveError(f"the move took over {MOVE_SECS} s, or {userid} was erased or moved meanwhile")
            directory.set_home(userid, target)


def find_home(database: Database, userid: str) -> str:
    """The demonstration's users have devices, but no accounts."""
    with database.transaction(writes=False) as transaction:
        if not ID.fullmatch(userid) or not (transaction.account(userid) or transaction.devices(userid)):
            raise MoveError(f"nobody has the userid {userid!r}")
        return Directory(transaction).home(userid)


@contextmanager
def locked_out(database: Database, userid: str) -> Iterator[float]:
    """Keeps the backend from creating a login of the user in any cell, and yields the time at which that ends."""
    until = time.time() + MOVE_SECS
    with database.transaction(writes=True) as transaction:
        directory = Directory(transaction)
        if directory.moving_until(userid):
            raise MoveError(f"{userid} is moving already; try again in {MOVE_SECS} s")
        directory.begin_move(userid, until)
    try:
        yield until
    finally:
        with database.transaction(writes=True) as transaction:
            Directory(transaction).end_move(userid, until)


def wait_for_texts(broker: Broker, userid: str) -> None:
    """The texts that the user sends in the new cell would overtake those that still wait in the old cell."""
    deadline = time.monotonic() + DRAIN_SECS
    while any(warning["kind"] == "waiting_messages" for warning in state_of(broker, userid).get("warnings", [])):
        if time.monotonic() > deadline:
            raise MoveError(f"texts from {userid} still wait in the old cell, so the user stays there")
        time.sleep(POLL_SECS)


def clear_other_cells(brokers: dict[str, Broker], userid: str, home: str) -> None:
    """Another cell can have a login too: after a restore, or from a call that took effect after its timeout."""
    for cell, broker in brokers.items():
        if cell != home:
            broker.erase(userid)


def state_of(broker: Broker, userid: str) -> Json:
    return dict(broker.call("GET", f"userids/{userid}").json())


def open_site(file: Path | None, target: str) -> tuple[Database, dict[str, Broker]]:
    settings = load(file)
    cells = load_cells(settings)
    if len(cells) == 1:
        raise SettingsError("CHAT_CELLS is not set, so the site has only one cell")
    if target not in cells:
        raise SettingsError(f"there is no cell {target}; the cells are {', '.join(cells)}")
    if not settings.database.is_file():
        raise SettingsError(f"{settings.database} does not exist; CHAT_DATABASE must name the backend's database")
    database = Database(settings.database)
    with database.transaction(writes=False) as transaction:
        if Directory(transaction).served_cells() != set(cells):
            raise SettingsError("the backend runs with other cells than these; restart it with the same CHAT_CELLS")
    return database, {name: Broker(cells[name]) for name in cells}


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("file", type=Path, nargs="?", help="the backend.env of the first cell")
    parser.add_argument("userid")
    parser.add_argument("cell", help="`first`, or a name in CHAT_CELLS")
    args = parser.parse_args()
    try:
        database, brokers = open_site(args.file, args.cell)
        move(database, brokers, args.userid, args.cell)
        say(f"{args.userid} lives in the cell {args.cell}")
        clear_other_cells(brokers, args.userid, args.cell)
    except (SettingsError, MoveError) as error:
        sys.exit(f"error: {error}")
    except BrokerError as error:
        sys.exit(f"error: a call to a cell failed, so repeat the command later: {error}")
    except (OSError, sqlite3.Error) as error:
        sys.exit(f"error: cannot use the database: {error}")


if __name__ == "__main__":
    main()
