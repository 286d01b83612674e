"""A chat backend that speaks only HTTP. The broker posts each message and event to it."""

import argparse
import logging
import sqlite3
import sys
import time
from http import HTTPStatus
from pathlib import Path
from urllib.parse import unquote, urlsplit

from flask import Flask, request
from standardwebhooks import WebhookVerificationError
from waitress.server import create_server

import chat
import history
import page
import people
from broker import Broker, BrokerError, Json, Unavailable
from database import Database
from output import say
from settings import Settings, SettingsError, load

START_SECS = 60
# A push service that hangs can hold up to `max_event_requests` threads, which is 4. The others go on with the texts.
THREADS = 32
# The broker keeps up to `max_requests` connections open for each filter.
CONNECTIONS_MAX = 500
# JSON takes up to six bytes for each byte of a payload. A lower limit would make a large message fail for good.
REQUEST_BYTES_MAX = 8 << 20
LOG_FORMAT = "%(name)s: %(message)s"

log = logging.getLogger("backend")


def wsgi(file: str) -> Flask:
    """The entry for a server such as gunicorn. It has neither the page nor its users, so a proxy may forward to it."""
    logging.basicConfig(format=LOG_FORMAT)
    settings = load(Path(file))
    return create_app(settings, Broker(settings))


def create_app(settings: Settings, broker: Broker) -> Flask:
    try:
        database = Database(settings.database)
    except sqlite3.Error as error:
        raise SettingsError(f"cannot use {settings.database}: {error}; CHAT_DATABASE names another file") from error
    app = Flask(__name__, static_folder=None)
    app.config["MAX_CONTENT_LENGTH"] = REQUEST_BYTES_MAX
    app.register_blueprint(history.blueprint(settings, database))

    @app.post(unquote(urlsplit(settings.backend_url).path) or "/", strict_slashes=False)
    def receive() -> tuple[Json, HTTPStatus]:
        """The broker sends each item again until `done` lists it. Without batches, it reads only the status."""
        body = settings.webhook.verify(request.get_data(), dict(request.headers))
        is_batch = body["type"] == "batch"
        done = chat.handle(database, broker, body["items"] if is_batch else [body])
        return {"done": done}, HTTPStatus.OK if is_batch or done else HTTPStatus.INTERNAL_SERVER_ERROR

    @app.errorhandler(WebhookVerificationError)
    def refuse(error: WebhookVerificationError) -> tuple[str, HTTPStatus]:
        log.warning("refused a request: %s", error)
        return str(error), HTTPStatus.UNAUTHORIZED

    @app.errorhandler(BrokerError)
    def fail(error: BrokerError) -> tuple[str, HTTPStatus]:
        log.warning("a call to the broker failed: %s", error)
        return "a call to the broker failed", HTTPStatus.SERVICE_UNAVAILABLE

    @app.errorhandler(sqlite3.Error)
    def report_outage(error: sqlite3.Error) -> tuple[str, HTTPStatus]:
        log.warning("the database is down: %s", error)
        return "the database is down", HTTPStatus.SERVICE_UNAVAILABLE

    return app


def create_users(settings: Settings, broker: Broker) -> None:
    """Waits for a broker that is still starting."""
    deadline = time.monotonic() + START_SECS
    while True:
        try:
            for login in people.logins(settings.api_token):
                broker.ensure_user(login)
            return
        except Unavailable as error:
            if time.monotonic() > deadline:
                raise
            log.warning("waiting for the broker: %s", error)
            time.sleep(1)


def default_address(settings: Settings) -> str:
    url = urlsplit(settings.backend_url)
    if url.scheme != "http" or not page.is_loopback(url.hostname):
        raise SettingsError(f"add --listen HOST:PORT, with the address at which requests for {url.hostname} arrive")
    return url.netloc if url.port else f"{url.netloc}:80"


def serve(settings: Settings, address: str) -> None:
    broker = Broker(settings)
    app = create_app(settings, broker)
    app.register_blueprint(page.blueprint(settings, broker))
    create_users(settings, broker)
    try:
        server = create_server(
            app,
            listen=address,
            threads=THREADS,
            connection_limit=CONNECTIONS_MAX,
            max_request_body_size=REQUEST_BYTES_MAX,
        )
    except (OSError, ValueError) as error:
        raise SettingsError(f"cannot listen on {address}: {error}") from error
    say(f"chat: http://{address.replace('0.0.0.0:', '127.0.0.1:')}/")
    server.run()


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("file", type=Path, help="the backend.env that `ciqadamq init --backend URL` has written")
    parser.add_argument("--listen", metavar="HOST:PORT", help="the default is that URL's address, if it is on loopback")
    args = parser.parse_args()
    logging.basicConfig(format=LOG_FORMAT)
    try:
        settings = load(args.file)
        serve(settings, args.listen or default_address(settings))
    except (SettingsError, BrokerError) as error:
        sys.exit(f"error: {error}")
    except KeyboardInterrupt:
        pass


if __name__ == "__main__":
    main()
