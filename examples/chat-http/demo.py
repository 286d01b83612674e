"""The demonstration of `--demo`: two users, and the page of `examples/chat` with a card for each of their devices."""

import logging
import secrets
import time
from http import HTTPStatus
from ipaddress import ip_address
from urllib.parse import urlsplit

from flask import Blueprint, Response, abort, request

import page
import people
from broker import Broker, Json, Login, Unavailable
from database import Database
from settings import Settings

CONTACTS = {"u1": ["u2"], "u2": ["u1"]}
# No device of u3 has ever connected.
ROOMS = {"lobby": ["u1", "u2", "u3"]}
DEVICES = {"u1-phone": "u1", "u1-laptop": "u1", "u2-phone": "u2", "u2-laptop": "u2"}
START_SECS = 60

log = logging.getLogger("backend")


def start(settings: Settings, database: Database, broker: Broker) -> Blueprint:
    """Creates the users, and returns the routes of their page."""
    people.CONTACTS.update(CONTACTS)
    people.ROOMS.update(ROOMS)
    logins = create_users(database, broker)
    demo = Blueprint("demo", __name__)

    @demo.before_request
    def refuse_other_machines() -> None:
        if not is_loopback(request.remote_addr) or not is_loopback(urlsplit(request.host_url).hostname):
            abort(HTTPStatus.FORBIDDEN, "The page gives out passwords, so it is only served on 127.0.0.1.")

    @demo.get("/")
    def index() -> Response:
        return page.send_page("index.html")

    @demo.get("/devices")
    def devices() -> Json:
        cards = [vars(login) | {"contacts": CONTACTS[login.userid]} for login in logins]
        return {"brokerUrls": settings.ws_urls, "devices": cards}

    @demo.get("/presence")
    def presence() -> Json:
        return broker.presence(request.args.getlist("userid"))

    return demo


def create_users(database: Database, broker: Broker) -> list[Login]:
    """Waits for a broker that is still starting."""
    deadline = time.monotonic() + START_SECS
    while True:
        try:
            return [create_user(database, broker, username, userid) for username, userid in DEVICES.items()]
        except Unavailable as error:
            if time.monotonic() > deadline:
                raise
            log.warning("waiting for the broker: %s", error)
            time.sleep(1)


def create_user(database: Database, broker: Broker, username: str, userid: str) -> Login:
    """The database keeps the password as it is, so that an open page outlasts a restart of the backend."""
    with database.transaction(writes=False) as transaction:
        stored = transaction.demo_password(username)
    login = Login(username, userid, stored or new_password())
    was_created = broker.ensure_user(login)
    if stored is None:
        if not was_created:
            # The user has the password of another database.
            broker.home_of(userid).set_password(login)
        with database.transaction(writes=True) as transaction:
            transaction.keep_demo_password(login)
            transaction.add_device(login)
    return login


def new_password() -> str:
    return secrets.token_urlsafe(24)


def is_loopback(host: str | None) -> bool:
    try:
        return ip_address(host or "").is_loopback
    except ValueError:
        return host == "localhost"
