"""Limits what visitors can ask for, so that they neither take the chat's threads nor guess a password."""

import logging
import random
import time
from collections.abc import Iterator
from contextlib import contextmanager
from ipaddress import IPv6Address, IPv6Network, ip_address
from threading import BoundedSemaphore

from flask import request
from werkzeug.exceptions import ServiceUnavailable, TooManyRequests

from database import Database

# Each refused app gets a random wait of up to this length, so that they do not return together.
RETRY_SECS_MAX = 10
HOUR_SECS = 3600

log = logging.getLogger("backend")


@contextmanager
def place_in(places: BoundedSemaphore) -> Iterator[None]:
    """Refuses the request if no place is free, because a request that waited for one would hold a thread too."""
    if not places.acquire(blocking=False):
        raise ServiceUnavailable("The server is busy. Try again.", retry_after=random.randint(1, RETRY_SECS_MAX))
    try:
        yield
    finally:
        places.release()


def count_attempt(database: Database, limits: dict[str, int]) -> None:
    """Counts the request under each key, or refuses it if a key has reached its limit for the last hour."""
    now = int(time.time())
    with database.transaction(writes=True) as transaction:
        transaction.forget_attempts(until=now - HOUR_SECS)
        for key, limit in limits.items():
            times = transaction.attempts(key)
            if len(times) >= limit:
                wait_secs = min(times) + HOUR_SECS - now
                message = f"Too many attempts. Try again in {wait_secs // 60 + 1} min."
                raise TooManyRequests(message, retry_after=wait_secs)
            if len(times) + 1 == limit:
                log.warning("the %s have reached their limit of %d in an hour", key, limit)
            transaction.add_attempt(key, now)


def visitor_address(is_behind_proxy: bool) -> str:
    """The proxy writes the last entry of X-Forwarded-For. A visitor can forge the others."""
    text = request.access_route[-1] if is_behind_proxy and request.access_route else request.remote_addr
    try:
        address = ip_address(text or "")
    except ValueError:
        return "an unknown address"
    if isinstance(address, IPv6Address):
        # One subscriber has a whole network of IPv6 addresses.
        return str(address.ipv4_mapped or IPv6Network((int(address), 64), strict=False))
    return str(address)
