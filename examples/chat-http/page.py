"""Serves the page of `examples/chat`. A real site authenticates its visitor, and returns only that person's login."""

import os
from http import HTTPStatus
from ipaddress import ip_address
from pathlib import Path
from urllib.parse import urlsplit

from flask import Blueprint, Response, abort, request, send_file, send_from_directory

from broker import Broker, Json
from people import CONTACTS, logins
from settings import Settings

CHAT = Path(__file__).resolve().parent.parent / "chat"


def blueprint(settings: Settings, broker: Broker) -> Blueprint:
    page = Blueprint("page", __name__)

    @page.before_request
    def refuse_other_machines() -> None:
        if not is_loopback(request.remote_addr) or not is_loopback(urlsplit(request.host_url).hostname):
            abort(HTTPStatus.FORBIDDEN, "The page gives out passwords, so it is only served on 127.0.0.1.")

    @page.get("/")
    def index() -> Response:
        find_mqtt_js()
        return file("index.html")

    @page.get("/<name>")
    def file(name: str) -> Response:
        return send_from_directory(CHAT / "web", name)

    @page.get("/mqtt.js")
    def mqtt_js() -> Response:
        return send_file(find_mqtt_js())

    @page.get("/devices")
    def devices() -> Json:
        cards = [{**login, "contacts": CONTACTS[login["userid"]]} for login in logins(settings.api_token)]
        return {"brokerUrls": settings.ws_urls, "devices": cards}

    @page.get("/presence")
    def presence() -> Json:
        return broker.presence(request.args.getlist("userid"))

    return page


def find_mqtt_js() -> Path:
    """Only the browser runs this library. Without it, the response names the remedy."""
    for modules in [str(CHAT / "node_modules"), *os.environ.get("NODE_PATH", "").split(os.pathsep)]:
        bundle = Path(modules, "mqtt/dist/mqtt.min.js")
        if bundle.is_file():
            return bundle.resolve()
    abort(HTTPStatus.SERVICE_UNAVAILABLE, f"The page needs MQTT.js. Run: npm install --prefix {CHAT}")


def is_loopback(host: str | None) -> bool:
    try:
        return ip_address(host or "").is_loopback
    except ValueError:
        return host == "localhost"
