"""Publishes to another cell, without letting that cell hold up the request.

A call to a cell that hangs takes seconds to fail, and the other items of the list would wait with it. The call therefore
runs in a thread of its own, and the request waits only briefly. A cell that fails or is late counts as lost until it
confirms a call. Meanwhile it gets one call at a time, and the other requests do not wait for it at all.
"""

import logging
import time
from collections import OrderedDict
from concurrent import futures
from threading import Lock

from broker import Broker, BrokerError, Json

# This is the longest time for which a lost cell can delay a list.
WAIT_SECS = 1
CALLS_MAX = 64
# An item that the courier has forgotten is published again, which its idempotency key makes harmless.
REMEMBERED_ITEMS = 10_000

log = logging.getLogger("backend")


class Courier:
    def __init__(self, cell: str, broker: Broker) -> None:
        self.cell = cell
        self.broker = broker
        self.pool = futures.ThreadPoolExecutor(CALLS_MAX)
        self.lock = Lock()
        self.open_calls = 0
        self.is_lost = False
        # The ids of the latest confirmed items. Without them, no retry could succeed with a cell that is always late.
        self.confirmed: OrderedDict[str, None] = OrderedDict()

    def start(self, messages: dict[str, list[Json]]) -> futures.Future[None] | None:
        """Takes the messages of each item by its id. Returns None if no call is needed, or none is allowed now."""
        with self.lock:
            unconfirmed = {item_id: messages[item_id] for item_id in messages if item_id not in self.confirmed}
            calls_max = 1 if self.is_lost else CALLS_MAX
            if not unconfirmed or self.open_calls >= calls_max:
                return None
            self.open_calls += 1
        return self.pool.submit(self.publish, unconfirmed)

    def wait(self, call: futures.Future[None], started_at: float) -> None:
        """`started_at` is a time of `time.monotonic`. A call that is late goes on."""
        try:
            call.result(timeout=started_at + WAIT_SECS - time.monotonic())
        except futures.TimeoutError:
            self.mark_lost(f"no response within {WAIT_SECS} s")

    def has_confirmed(self, item_id: str) -> bool:
        with self.lock:
            return item_id in self.confirmed

    def publish(self, messages: dict[str, list[Json]]) -> None:
        try:
            self.confirm(self.broker.publish(messages))
        # A proxy's page in place of the API's JSON causes a ValueError.
        except (BrokerError, ValueError) as error:
            self.mark_lost(str(error))
        finally:
            with self.lock:
                self.open_calls -= 1

    def confirm(self, item_ids: list[str]) -> None:
        with self.lock:
            if self.is_lost:
                log.warning("the cell %s responds again", self.cell)
            self.is_lost = False
            self.confirmed.update(dict.fromkeys(item_ids))
            while len(self.confirmed) > REMEMBERED_ITEMS:
                self.confirmed.popitem(last=False)

    def mark_lost(self, reason: str) -> None:
        with self.lock:
            if not self.is_lost:
                log.warning("the cell %s is lost: %s", self.cell, reason)
            self.is_lost = True
