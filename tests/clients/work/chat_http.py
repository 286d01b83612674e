"""Runs examples/chat-http, which must be on PYTHONPATH, with the people of the promise run.

All are contacts of each other. Any three have a room, whose name lists them. Each has one login, with PASSWORD.
While the file BROKEN_FILE exists, each request fails: by turns before and after its work.
"""

import itertools
import os
import sys
import uuid

import app
import chat
import demo
from broker import Broker, Json
from database import Database

handle = chat.handle
fails_late = itertools.cycle([False, True])


def handle_unless_broken(database: Database, broker: Broker, items: list[Json]) -> list[str]:
    if not os.path.exists(os.environ["BROKEN_FILE"]):
        return handle(database, broker, items)
    if next(fails_late):
        handle(database, broker, items)
    raise RuntimeError("this instance is broken")


userids = os.environ["USERIDS"].split(",")
demo.CONTACTS = dict.fromkeys(userids, userids)
demo.ROOMS = {",".join(members): list(members) for members in itertools.permutations(userids, 3)}
demo.DEVICES = {f"{userid}-app": userid for userid in userids}
demo.new_password = lambda: os.environ["PASSWORD"]
chat.handle = handle_unless_broken
if os.environ.get("CIQADAMQ_FAULTS_WITHOUT") == "keys":
    chat.key_of = lambda *_: str(uuid.uuid4())
sys.argv.append("--demo")
app.main()
