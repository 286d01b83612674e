"""Serves a user's texts in pages, newest first.

After a long stop of the broker, all apps reload their history together. Only a few threads may serve them, so that the
others are free for the broker's requests. An app that finds those threads busy is told when to ask again.
"""

import random
import re
from http import HTTPStatus
from threading import BoundedSemaphore

from flask import Blueprint, abort, request
from werkzeug.datastructures import WWWAuthenticate
from werkzeug.exceptions import ServiceUnavailable, Unauthorized

import people
from broker import Json
from database import Database
from settings import Settings

PAGE_TEXTS = 50
# SQLite's integers hold 18 digits.
POSITION = re.compile(r"[0-9]{1,18}")
END = "9" * 18
# This limit applies to each worker process.
PAGES_AT_ONCE = 4
# Each refused app gets a random wait of up to this length, so that they do not return together.
RETRY_SECS_MAX = 10


def blueprint(settings: Settings, database: Database) -> Blueprint:
    history = Blueprint("history", __name__)
    places = BoundedSemaphore(PAGES_AT_ONCE)

    @history.get("/history")
    def page() -> Json:
        # A request that waited for a place would hold a thread too.
        if not places.acquire(blocking=False):
            wait_secs = random.randint(1, RETRY_SECS_MAX)
            raise ServiceUnavailable("Too many apps are reloading their history.", retry_after=wait_secs)
        try:
            return read_page(database, authenticate(settings))
        finally:
            places.release()

    return history


def read_page(database: Database, userid: str) -> Json:
    """`next` is the value of `before` for the older texts, or null."""
    before = request.args.get("before", END)
    if not POSITION.fullmatch(before):
        abort(HTTPStatus.BAD_REQUEST, "The parameter before must be the position of a text.")
    found = database.history(userid, int(before), PAGE_TEXTS + 1)
    texts = found[:PAGE_TEXTS]
    return {"texts": texts, "next": texts[-1]["position"] if len(found) > PAGE_TEXTS else None}


def authenticate(settings: Settings) -> str:
    """Takes a device's login by HTTP Basic authentication. A real backend uses its own sessions."""
    login = request.authorization
    userid = login and people.userid_of(settings.api_token, login.username or "", login.password or "")
    if not userid:
        raise Unauthorized(www_authenticate=WWWAuthenticate("basic", {"realm": "chat"}))
    return userid
