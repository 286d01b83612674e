"""Serves a user's texts in pages, newest first."""

import re
from http import HTTPStatus

from flask import Blueprint, abort, request
from werkzeug.datastructures import WWWAuthenticate
from werkzeug.exceptions import Unauthorized

import people
from broker import Json
from database import Database
from settings import Settings

PAGE_TEXTS = 50
# SQLite's integers hold 18 digits.
POSITION = re.compile(r"[0-9]{1,18}")
END = "9" * 18


def blueprint(settings: Settings, database: Database) -> Blueprint:
    history = Blueprint("history", __name__)

    @history.get("/history")
    def page() -> Json:
        """The login selects the user. `next` is the value of `before` for the older texts, or null."""
        userid = authenticate(settings)
        before = request.args.get("before", END)
        if not POSITION.fullmatch(before):
            abort(HTTPStatus.BAD_REQUEST, "The parameter before must be the position of a text.")
        found = database.history(userid, int(before), PAGE_TEXTS + 1)
        texts = found[:PAGE_TEXTS]
        return {"texts": texts, "next": texts[-1]["position"] if len(found) > PAGE_TEXTS else None}

    return history


def authenticate(settings: Settings) -> str:
    """Takes a device's login by HTTP Basic authentication. A real backend uses its own sessions."""
    login = request.authorization
    userid = login and people.userid_of(settings.api_token, login.username or "", login.password or "")
    if not userid:
        raise Unauthorized(www_authenticate=WWWAuthenticate("basic", {"realm": "chat"}))
    return userid
