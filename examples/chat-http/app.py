"""A chat backend that speaks only HTTP. The broker posts each message and event to it."""

import argparse
import logging
import sys
import time
from http import HTTPStatus
from pathlib import Path
from urllib.parse import unquote, urlsplit

from flask import Flask, request
from standardwebhooks import WebhookVerificationError
from waitress.server import create_server

import chat
import page
import people
from broker import Broker, BrokerError, Unavailable
from settings import Settings, SettingsError, load

START_SECS = 60
THREADS = 32
# The broker keeps up to `max_requests` connections open for each filter.
CONNECTIONS_MAX = 500
# JSON takes up to six bytes for each byte of a payload. A lower limit would make a large message fail for good.
REQUEST_BYTES_MAX = 8 << 20

log = logging.getLogger("backend")


def create_app(settings: Settings, broker: Broker) -> Flask:
    app = Flask(__name__, static_folder=None)
    app.register_blueprint(page.blueprint(settings, broker))

    @app.post(unquote(urlsplit(settings.backend_url).path) or "/", strict_slashes=False)
    def receive() -> tuple[str, HTTPStatus]:
        """A 2xx acknowledges the message. After any other status, the broker sends it again."""
        delivery = settings.webhook.verify(request.get_data(), dict(request.headers))
        try:
            chat.handle(broker, delivery)
        except chat.InvalidMessage as error:
            log.warning("dropped a message on %r: %s", delivery["topic"], error)
        return "ok", HTTPStatus.OK

    @app.errorhandler(WebhookVerificationError)
    def refuse(error: WebhookVerificationError) -> tuple[str, HTTPStatus]:
        log.warning("refused a request: %s", error)
        return str(error), HTTPStatus.UNAUTHORIZED

    @app.errorhandler(BrokerError)
    def fail(error: BrokerError) -> tuple[str, HTTPStatus]:
        log.warning("a call to the broker failed: %s", error)
        return "a call to the broker failed", HTTPStatus.SERVICE_UNAVAILABLE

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
    create_users(settings, broker)
    app = create_app(settings, broker)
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
    chat.say(f"chat: http://{address.replace('0.0.0.0:', '127.0.0.1:')}/")
    server.run()


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("file", type=Path, help="the backend.env that `ciqadamq init --backend URL` has written")
    parser.add_argument("--listen", metavar="HOST:PORT", help="the default is that URL's address, if it is on loopback")
    args = parser.parse_args()
    logging.basicConfig(format="%(name)s: %(message)s")
    try:
        settings = load(args.file)
        serve(settings, args.listen or default_address(settings))
    except (SettingsError, BrokerError) as error:
        sys.exit(f"error: {error}")
    except KeyboardInterrupt:
        pass


if __name__ == "__main__":
    main()
