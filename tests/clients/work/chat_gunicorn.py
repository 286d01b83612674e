"""A configuration file for gunicorn, which changes examples/chat-http for its tests. The example must be on PYTHONPATH.

The backend has the demonstration's people, and each of their devices has the password `password-of-USERNAME`.
The variable ROOMS has further rooms in JSON. The push service hangs for a user while the file `hang-USERID` exists.
A push to a user whose name starts with `together` waits until 20 such pushes run.
Each query of the history hangs while the file `slow-history` exists.
"""

import json
import os
import threading
import time
from pathlib import Path

import chat
import demo
import people
import push
from broker import Broker, Json, Login
from database import Database
from output import say

# All servers of an account would share this socket's path.
control_socket_disable = True

post = Broker.post
handle = chat.handle
call_push_service = push.call_push_service
history = Database.history
open_database = Database.__init__
together = threading.Barrier(20)


def post_aloud(broker: Broker, path: str, body: Json) -> Json:
    response = post(broker, path, body)
    say(f"published {len(body['messages'])} messages")
    return response


def handle_aloud(database: Database, broker: Broker, items: list[Json]) -> list[str]:
    for item in items:
        if item["type"] in ("offline", "delivered"):
            say(f"event {item['type']} {item['event'].get('topic')}")
    return handle(database, broker, items)


def hang_and_push(userid: str, reason: str, line: str) -> None:
    if userid.startswith("together"):
        together.wait(timeout=push.CALL_SECS)
    flag = Path(f"hang-{userid}")
    if flag.exists():
        say(f"the push service hangs for {userid}")
        while flag.exists():
            time.sleep(0.1)
        raise ConnectionError("the push service has closed the connection")
    call_push_service(userid, reason, line)


def hang_and_read(database: Database, userid: str, before: int, limit: int) -> list[Json]:
    while Path("slow-history").exists():
        time.sleep(0.1)
    return history(database, userid, before, limit)


def open_with_devices(database: Database, path: Path) -> None:
    open_database(database, path)
    with database.transaction(writes=True) as transaction:
        for username, userid in demo.DEVICES.items():
            transaction.add_device(Login(username, userid, f"password-of-{username}"))


people.CONTACTS.update(demo.CONTACTS)
people.ROOMS.update(demo.ROOMS | json.loads(os.environ["ROOMS"]))
Database.__init__ = open_with_devices
Broker.post = post_aloud
chat.handle = handle_aloud
push.call_push_service = hang_and_push
Database.history = hang_and_read
