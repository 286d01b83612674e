"""A WSGI backend that takes single requests and batches, and handles the items of a batch in turn."""

import json
import os
import signal
import time
from pathlib import Path
from typing import Any
from wsgiref.types import StartResponse, WSGIEnvironment

TEXT_SECS = float(os.environ.get("TEXT_SECS", "0"))
PUSH_SECS = float(os.environ.get("PUSH_SECS", "0"))
# gunicorn ends the worker long before this time.
HANG_SECS = 300
POLL_SECS = 0.02

Item = dict[str, Any]


def application(environ: WSGIEnvironment, start_response: StartResponse) -> list[bytes]:
    body = json.load(environ["wsgi.input"])
    if body["type"] != "batch":
        start_response("200 OK" if handle(body) else "503 Service Unavailable", [])
        return []
    done = [item["id"] for item in body["items"] if handle(item)]
    start_response("200 OK", [("Content-Type", "application/json")])
    return [json.dumps({"done": done}).encode()]


def handle(item: Item) -> bool:
    """Returns whether the item is done."""
    record("began", item)
    try:
        if item["type"] == "message":
            store(item["payload"])
        else:
            push()
        record("handled", item)
    except ConnectionError:
        return False
    finally:
        # gunicorn's timeout raises SystemExit, so this also records the end of a hanging item.
        record("ended", item)
    return True


def store(text: str) -> None:
    if Path("store-fails").exists():
        raise ConnectionRefusedError
    if Path("store-throws").exists():
        raise RuntimeError("the deployment is broken")
    match text:
        case "crash":
            os.kill(os.getpid(), signal.SIGKILL)
        case "hang":
            time.sleep(HANG_SECS)
        case "hold":
            while Path("holding").exists():
                time.sleep(POLL_SECS)
        case _:
            time.sleep(TEXT_SECS)


def push() -> None:
    if Path("provider-fails").exists():
        raise ConnectionRefusedError
    time.sleep(HANG_SECS if Path("provider-hangs").exists() else PUSH_SECS)


def record(step: str, item: Item) -> None:
    """Each line is one write, so the lines of several workers do not mix."""
    with open("journal.log", "ab", buffering=0) as journal:
        journal.write(f"{json.dumps({step: item})}\n".encode())
