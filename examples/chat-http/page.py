"""Serves the page of `examples/chat`. A real site authenticates its visitor, and returns only that person's login."""

from http import HTTPStatus
from ipaddress import ip_address
from pathlib import Path
from urllib.parse import urlsplit

from flask import Blueprint, Response, abort, request, send_file, send_from_directory

from broker import Broker, Json
from people import CONTACTS, logins
from settings import Settings

ROOT = Path(__file__).resolve().parents[2]
CHAT = ROOT / "examples/chat"
CLIENT = ROOT / "clients/js/dist/ciqadamq-client.min.js"
# A real site names its brokers in place of the two schemes.
POLICY = "default-src 'self'; connect-src 'self' ws: wss:"


def blueprint(settings: Settings, broker: Broker) -> Blueprint:
    page = Blueprint("page", __name__)

    @page.before_request
    def refuse_other_machines() -> None:
        if not is_loopback(request.remote_addr) or not is_loopback(urlsplit(request.host_url).hostname):
            abort(HTTPStatus.FORBIDDEN, "The page gives out passwords, so it is only served on 127.0.0.1.")

    @page.get("/")
    def index() -> Response:
        find_client()
        return file("index.html")

    @page.get("/<name>")
    def file(name: str) -> Response:
        response = send_from_directory(CHAT / "web", name)
        response.headers["Content-Security-Policy"] = POLICY
        return response

    @page.get(f"/{CLIENT.name}")
    def client() -> Response:
        return send_file(find_client())

    @page.get("/devices")
    def devices() -> Json:
        cards = [{**login, "contacts": CONTACTS[login["userid"]]} for login in logins(settings.api_token)]
        return {"brokerUrls": settings.ws_urls, "devices": cards}

    @page.get("/presence")
    def presence() -> Json:
        return broker.presence(request.args.getlist("userid"))

    return page


def find_client() -> Path:
    """Only the browser runs this library. Without it, the response names the remedy."""
    if not CLIENT.is_file():
        abort(HTTPStatus.SERVICE_UNAVAILABLE, f"The page needs ciqadamq-client. Run: npm install --prefix {CHAT}")
    return CLIENT


def is_loopback(host: str | None) -> bool:
    try:
        return ip_address(host or "").is_loopback
    except ValueError:
        return host == "localhost"
