"""Serves a user's texts in pages, newest first.

After a long stop of the broker, all apps reload their history together. Only a few threads may serve them, so that the
others are free for the broker's requests. An app that finds those threads busy is told when to ask again.
"""

import re
from http import HTTPStatus
from threading import BoundedSemaphore

from flask import Blueprint, abort, request

from accounts import authenticate
from broker import Json
from database import Database
from limits import place_in

PAGE_TEXTS = 50
# SQLite's integers hold 18 digits.
POSITION = re.compile(r"[0-9]{1,18}")
END = "9" * 18
# This limit applies to each worker process.
PAGES_AT_ONCE = 4


def blueprint(database: Database) -> Blueprint:
    history = Blueprint("history", __name__)
    places = BoundedSemaphore(PAGES_AT_ONCE)

    @history.get("/history")
    @place_in(places)
    def page() -> Json:
        return read_page(database, authenticate(database).userid)

    return history


def read_page(database: Database, userid: str) -> Json:
    """`next` is the value of `before` for the older texts, or null."""
    before = request.args.get("before", END)
    if not POSITION.fullmatch(before):
        abort(HTTPStatus.BAD_REQUEST, "The parameter before must be the position of a text.")
    found = database.history(userid, int(before), PAGE_TEXTS + 1)
    texts = found[:PAGE_TEXTS]
    return {"texts": texts, "next": texts[-1]["position"] if len(found) > PAGE_TEXTS else None}
