"""Serves the files of the web page."""

from http import HTTPStatus
from pathlib import Path

from flask import Response, abort, send_file

HERE = Path(__file__).resolve().parent
TYPES = {".html": "text/html", ".css": "text/css", ".js": "text/javascript"}
CLIENT = "ciqadamq-client.min.js"
# The image has all files in the first directory. In a checkout, the shared modules and the client are in the others.
PATTERNS = ["web/*", "../chat/web/*", f"../../clients/js/dist/{CLIENT}"]


def send_page(name: str) -> Response:
    """Only the browser runs the client. Without it, the response names the remedy."""
    if CLIENT not in list_files():
        abort(HTTPStatus.SERVICE_UNAVAILABLE, "The page needs ciqadamq-client. Run: npm install --prefix examples/chat")
    return send(name)


def send(name: str) -> Response:
    file = list_files().get(name)
    if file is None:
        abort(HTTPStatus.NOT_FOUND)
    return send_file(file, mimetype=TYPES[file.suffix])


def list_files() -> dict[str, Path]:
    return {file.name: file for pattern in PATTERNS for file in HERE.glob(pattern) if file.suffix in TYPES}
