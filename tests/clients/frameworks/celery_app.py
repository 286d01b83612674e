"""Starts a Celery worker, has it run a task, and stops it by remote control."""

import os
import subprocess
import sys
from pathlib import Path

from celery import Celery

WAIT_SECS = 60

# Celery reads the broker's address from CELERY_BROKER_URL. Without a backend it discards results.
app = Celery("celery_app", backend="rpc://")


@app.task
def add(left: int, right: int) -> int:
    return left + right


def main(url: str) -> None:
    os.environ["CELERY_BROKER_URL"] = url
    command = [sys.executable, "-m", "celery", "--app", "celery_app", "worker"]
    worker = subprocess.Popen(command, cwd=Path(__file__).parent)
    try:
        assert add.delay(2, 3).get(timeout=WAIT_SECS) == 5
        assert app.control.ping(timeout=WAIT_SECS, limit=1)
        app.control.shutdown()
        assert worker.wait(WAIT_SECS) == 0
    finally:
        worker.kill()


if __name__ == "__main__":
    main(sys.argv[1])
