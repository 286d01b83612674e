"""A chat backend that speaks only HTTP. The broker posts each message and event to it."""

import argparse
import logging
import shutil
import signal
import sqlite3
import sys
from contextlib import suppress
from http import HTTPStatus
from pathlib import Path
from urllib.parse import unquote, urlsplit

from flask import Flask, Response, request
from standardwebhooks import WebhookVerificationError
from waitress.server import create_server
from werkzeug.exceptions import HTTPException

import accounts
import backups
import cells
import chat
import demo
import history
import page
from broker import Broker, BrokerError, Json
from database import PROBE_BYTES, Database
from output import say
from settings import Settings, SettingsError, load

# A push service that hangs can hold up to `max_event_requests` threads, which is 4. The others go on with the texts.
THREADS = 32
# The broker keeps up to `max_requests` connections open for each filter.
CONNECTIONS_MAX = 500
# JSON takes up to six bytes for each byte of a payload. A lower limit would make a large message fail for good.
REQUEST_BYTES_MAX = 8 << 20
LOG_FORMAT = "%(name)s: %(message)s"
# The page loads only its own files, and no other site may frame it.
POLICY = "default-src 'self'; connect-src 'self' ws: wss:; form-action 'none'; frame-ancestors 'none'"

log = logging.getLogger("backend")


def wsgi(file: str | None = None) -> Flask:
    """The entry for a server such as gunicorn."""
    logging.basicConfig(format=LOG_FORMAT)
    return create_app(load(Path(file) if file else None), is_demo=False)


def create_app(settings: Settings, is_demo: bool) -> Flask:
    try:
        database = Database(settings.database)
    except (OSError, sqlite3.Error) as error:
        raise SettingsError(f"cannot use {settings.database}: {error}; CHAT_DATABASE names another file") from error
    has_backup_failed = backups.start(database, settings.backups) if settings.backups else None
    # A site of one cluster has one broker.
    brokers = cells.connect(settings, database)
    app = Flask(__name__, static_folder=None)
    app.config["MAX_CONTENT_LENGTH"] = REQUEST_BYTES_MAX
    app.register_blueprint(history.blueprint(database))
    app.add_url_rule("/<name>", view_func=page.send)
    if is_demo:
        app.register_blueprint(demo.start(settings, database, brokers[0]))
    else:
        app.register_blueprint(accounts.blueprint(settings, database, brokers[0]))
        app.add_url_rule("/", "index", lambda: page.send_page("app.html"))

    @app.post(unquote(urlsplit(settings.backend_url).path) or "/", strict_slashes=False)
    def receive() -> tuple[Json, HTTPStatus]:
        """The broker sends each item again until `done` lists it. Without batches, it reads only the status."""
        broker, body = verify(brokers)
        is_batch = body["type"] == "batch"
        items = body["items"] if is_batch else [body]
        cells.expel_strays(broker, items)
        done = chat.handle(database, broker, items)
        return {"done": done}, HTTPStatus.OK if is_batch or done else HTTPStatus.INTERNAL_SERVER_ERROR

    @app.get("/health")
    def health() -> tuple[str, HTTPStatus]:
        """Reads the database. It does not ask the broker, because a restart of the backend would not repair that."""
        with database.transaction(writes=False) as transaction:
            transaction.account("")
        if shutil.disk_usage(settings.database).free < PROBE_BYTES:
            return "the disk is full", HTTPStatus.SERVICE_UNAVAILABLE
        return "ok", HTTPStatus.OK

    @app.get("/health/backup")
    def backup_health() -> tuple[str, HTTPStatus]:
        if has_backup_failed and has_backup_failed.is_set():
            return "the latest backup has failed", HTTPStatus.SERVICE_UNAVAILABLE
        return "ok", HTTPStatus.OK

    @app.after_request
    def protect(response: Response) -> Response:
        response.headers["Content-Security-Policy"] = POLICY
        response.headers["X-Content-Type-Options"] = "nosniff"
        response.headers.setdefault("Cache-Control", "no-store")
        return response

    @app.errorhandler(HTTPException)
    def explain(error: HTTPException) -> Response:
        """The page shows this text to its visitor."""
        return Response(error.description, error.code, error.get_headers(), mimetype="text/plain")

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


def verify(brokers: list[Broker]) -> tuple[Broker, Json]:
    """Returns the broker that has signed the request with any value of its secret, and the request's body."""
    *others, last = [(broker, webhook) for broker in brokers for webhook in broker.webhooks.values()]
    for broker, webhook in others:
        with suppress(WebhookVerificationError):
            return broker, dict(webhook.verify(request.get_data(), dict(request.headers)))
    broker, webhook = last
    return broker, dict(webhook.verify(request.get_data(), dict(request.headers)))


def default_address(settings: Settings) -> str:
    url = urlsplit(settings.backend_url)
    if url.scheme != "http" or not demo.is_loopback(url.hostname):
        raise SettingsError(f"add --listen HOST:PORT, with the address at which requests for {url.hostname} arrive")
    return url.netloc if url.port else f"{url.netloc}:80"


def serve(app: Flask, address: str, threads: int) -> None:
    try:
        server = create_server(
            app,
            listen=address,
            threads=threads,
            connection_limit=CONNECTIONS_MAX,
            max_request_body_size=REQUEST_BYTES_MAX,
            # CHAT_BEHIND_PROXY decides whether X-Forwarded-For counts.
            clear_untrusted_proxy_headers=False,
        )
    except (OSError, ValueError) as error:
        raise SettingsError(f"cannot listen on {address}: {error}") from error
    say(f"chat: http://{address.replace('0.0.0.0:', '127.0.0.1:')}/")
    server.run()


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("file", type=Path, nargs="?", help="the backend.env of `ciqadamq init --backend URL`")
    parser.add_argument("--listen", metavar="HOST:PORT", help="the default is that URL's address, if it is on loopback")
    parser.add_argument("--demo", action="store_true", help="show four devices of two users, in place of the sign-up")
    args = parser.parse_args()
    logging.basicConfig(format=LOG_FORMAT)
    # A container's first process ignores a signal for which it has no handler.
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    try:
        settings = load(args.file)
        address = args.listen or default_address(settings)
        serve(create_app(settings, args.demo), address, THREADS * cells.count(settings))
    except (SettingsError, BrokerError) as error:
        sys.exit(f"error: {error}")
    except KeyboardInterrupt:
        pass


if __name__ == "__main__":
    main()
