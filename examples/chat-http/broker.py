"""A client of the broker's REST API. It moves to the next node when one fails."""

import logging
from http import HTTPStatus
from typing import Any

import httpx

from settings import Settings

# The broker waits 15 s for the backend, which leaves time to try other nodes.
REQUEST_SECS = 4

Json = dict[str, Any]

log = logging.getLogger("backend")


class BrokerError(Exception):
    """The broker has not confirmed a request."""


class Refused(BrokerError):
    """The request's body is invalid or too large, and has had no effect."""


class Unavailable(BrokerError):
    """No node can serve the request now. It may still take effect."""


class Broker:
    def __init__(self, settings: Settings) -> None:
        self.urls = settings.api_urls
        self.last_good_url = self.urls[0]
        self.client = httpx.Client(
            headers={"Authorization": f"Bearer {settings.api_token}"},
            verify=settings.tls,
            timeout=REQUEST_SECS,
            trust_env=False,
        )

    def publish(self, messages: dict[str, list[Json]]) -> list[str]:
        """Takes the messages of each item by its id, and returns the ids whose messages the broker has stored."""
        in_order = [message for of_item in messages.values() for message in of_item]
        try:
            if in_order:
                self.post("publish", {"messages": in_order})
            return list(messages)
        except Refused as error:
            if len(messages) == 1:
                log.warning("the item %s failed: %s", *messages, error)
                return []
        # The broker refuses a whole call for one bad message, so each half gets a call of its own.
        pairs = list(messages.items())
        middle = len(pairs) // 2
        return self.publish(dict(pairs[:middle])) + self.publish(dict(pairs[middle:]))

    def check(self) -> None:
        """Publishes to nobody."""
        self.post("publish", {"messages": [{"topic": "chat/{userid}/probe", "userids": [], "payload": ""}]})

    def presence(self, userids: list[str]) -> Json:
        return self.post("presence", {"userids": userids})

    def ensure_user(self, login: Json) -> None:
        self.post("users", login, allowed=HTTPStatus.CONFLICT)

    def post(self, path: str, body: Json, allowed: HTTPStatus | None = None) -> Json:
        """The request must be safe to repeat, because a node can fail after it has acted."""
        failures = []
        for url in sorted(self.urls, key=lambda url: url != self.last_good_url):
            try:
                response = self.client.post(f"{url}/api/v1/{path}", json=body)
            except httpx.TransportError as error:
                failures.append(f"{url}: {error}")
                continue
            if response.is_success or response.status_code == allowed:
                self.last_good_url = url
                return dict(response.json())
            failure = f"{response.url}: {response.status_code} {response.text}"
            if response.status_code in (HTTPStatus.BAD_REQUEST, HTTPStatus.REQUEST_ENTITY_TOO_LARGE):
                raise Refused(failure)
            if not response.is_server_error:
                raise BrokerError(failure)
            failures.append(failure)
        raise Unavailable("; ".join(failures))
