"""Copies the database once on each day of UTC, because the broker's backups have neither accounts nor history."""

import logging
import sqlite3
import time
from contextlib import closing
from pathlib import Path
from tempfile import TemporaryDirectory
from threading import Event, Thread

from database import Database

COPIES = 3
CHECK_SECS = 60

log = logging.getLogger("backend")


def start(database: Database, directory: Path) -> Event:
    """The returned event is set while the latest attempt has failed."""
    has_failed = Event()
    Thread(target=run, args=(database, directory, has_failed), daemon=True).start()
    return has_failed


def run(database: Database, directory: Path, has_failed: Event) -> None:
    while True:
        try:
            save(database, directory / time.strftime("daily-%Y-%m-%d.db", time.gmtime()))
            has_failed.clear()
        except (OSError, sqlite3.Error) as error:
            log.warning("could not back up the database in %s: %s", directory, error)
            has_failed.set()
        time.sleep(CHECK_SECS)


def save(database: Database, file: Path) -> None:
    """Only a complete copy gets the file's name, and only then do older ones go."""
    if file.exists():
        return
    with TemporaryDirectory(dir=file.parent, prefix=".") as unfinished, closing(database.connect()) as source:
        copy = Path(unfinished, file.name)
        copy.touch(mode=0o600)
        with closing(sqlite3.connect(copy)) as target:
            source.backup(target)
        copy.rename(file)
    for old in sorted(file.parent.glob("daily-*.db"))[:-COPIES]:
        old.unlink()
