"""Checks when a Celery worker with one process runs its tasks. The variable SCENARIO selects the check."""

import os
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from celery import Celery
from kombu import Exchange, Queue

WAIT_SECS = 60
SCENARIO = os.environ["SCENARIO"]

app = Celery("celery_scheduling", backend="rpc://")
app.conf.task_default_queue = SCENARIO
app.conf.broker_transport_options = {"confirm_publish": True}
if SCENARIO == "priorities":
    app.conf.task_queue_max_priority = 10
elif SCENARIO == "delay_queues":
    # Celery leaves delays to the broker if it has a quorum queue on a topic exchange.
    quorum = {"x-queue-type": "quorum"}
    app.conf.task_queues = [Queue(SCENARIO, Exchange("tasks", type="topic"), SCENARIO, queue_arguments=quorum)]


@app.task
def now() -> float:
    return time.time()


@app.task(bind=True)
def queues_passed(task: Any) -> list[str]:
    return [death["queue"] for death in task.request.get("x-death")]


@contextmanager
def worker() -> Iterator[None]:
    command = [sys.executable, "-m", "celery", "--app", "celery_scheduling", "worker", "--concurrency=1"]
    process = subprocess.Popen(command, cwd=Path(__file__).parent)
    try:
        yield
    finally:
        process.terminate()
        try:
            process.wait(WAIT_SECS)
        finally:
            process.kill()


def priorities() -> None:
    results = {priority: now.apply_async(priority=priority) for priority in [1, 9, 0, 5, 3, 7]}
    with worker():
        order = sorted(results, key=lambda priority: results[priority].get(timeout=WAIT_SECS))
    assert order == [9, 7, 5, 3, 1, 0], order


def delay_queues() -> None:
    with worker():
        # The worker declares the delay queues before it takes a task.
        started = now.delay().get(timeout=WAIT_SECS)
        passed = queues_passed.apply_async(countdown=7).get(timeout=WAIT_SECS)
        assert time.time() >= started + 7
    assert passed == [f"celery_delayed_{bit}" for bit in range(3)], passed


def due_later() -> None:
    # Four tasks fill the worker's prefetch window, which it must then widen.
    later = [now.apply_async(countdown=3600) for _ in range(4)]
    with worker():
        now.delay().get(timeout=WAIT_SECS)
        assert not any(result.ready() for result in later)


if __name__ == "__main__":
    os.environ["CELERY_BROKER_URL"] = sys.argv[1]
    {"priorities": priorities, "delay_queues": delay_queues, "due_later": due_later}[SCENARIO]()
