"""A client of the broker's REST API. It moves to the next node when one fails."""

import logging
import secrets
from dataclasses import dataclass, field
from http import HTTPStatus
from typing import Any

import httpx

from settings import Settings

# The broker waits 15 s for the backend, which leaves time to try other nodes.
REQUEST_SECS = 4
# The broker refuses a message with more userids.
USERIDS_MAX = 1000

Json = dict[str, Any]

log = logging.getLogger("backend")


@dataclass(frozen=True)
class Login:
    """A device's user in the broker."""

    username: str
    userid: str
    password: str = field(repr=False)


class BrokerError(Exception):
    """The broker has not confirmed a request."""


class Refused(BrokerError):
    """The request's body is invalid or too large, and has had no effect."""


class Unavailable(BrokerError):
    """No node can serve the request now. It may still take effect."""


def split(message: Json) -> list[Json]:
    """A retry must have the same lists, because an idempotency key covers only a message with the same userids."""
    userids = sorted(set(message["userids"]))
    starts = range(0, len(userids), USERIDS_MAX)
    return [message | {"userids": userids[start : start + USERIDS_MAX]} for start in starts]


class Broker:
    def __init__(self, settings: Settings) -> None:
        self.urls = settings.api_urls
        self.last_good_url = self.urls[0]
        self.token = settings.api_token
        self.ws_urls = settings.ws_urls
        self.webhooks = settings.webhooks
        self.client = httpx.Client(verify=settings.tls, timeout=REQUEST_SECS, trust_env=False)

    def publish(self, messages: dict[str, list[Json]]) -> list[str]:
        """Takes the messages of each item by its id, and returns the ids whose messages the broker has stored."""
        parts = [(item_id, part) for item_id in messages for message in messages[item_id] for part in split(message)]
        refused = self.publish_parts(parts)
        return [item_id for item_id in messages if item_id not in refused]

    def publish_parts(self, parts: list[tuple[str, Json]]) -> set[str]:
        """Publishes messages in order. Each comes with the id of its item, and the result has the ids that failed."""
        try:
            if parts:
                self.post("publish", {"messages": [message for _, message in parts]})
            return set()
        except Refused as error:
            if len(parts) == 1:
                item_id, _ = parts[0]
                log.warning("the item %s failed: %s", item_id, error)
                return {item_id}
        # The broker refuses a whole call that is too large or has one bad message, so each half gets a call of its own.
        middle = len(parts) // 2
        return self.publish_parts(parts[:middle]) | self.publish_parts(parts[middle:])

    def check(self) -> None:
        """Publishes to nobody."""
        self.post("publish", {"messages": [{"topic": "chat/{userid}/probe", "userids": [], "payload": ""}]})

    def presence(self, userids: list[str]) -> Json:
        return self.post("presence", {"userids": userids})

    def new_userid(self) -> str:
        """The preset lets the backend's token create any userid of 20 or more characters."""
        return secrets.token_hex(12)

    def home_of(self, userid: str) -> "Broker":
        """The cluster to which the user's devices connect. Only a site with cells has more than one."""
        return self

    def ensure_user(self, login: Login) -> bool:
        """Returns False if the username existed already."""
        return self.call("POST", "users", vars(login), allowed=HTTPStatus.CONFLICT).is_success

    def set_password(self, login: Login) -> None:
        self.call("PATCH", f"users/{login.username}", {"password": login.password})

    def delete_user(self, username: str) -> None:
        self.call("DELETE", f"users/{username}", allowed=HTTPStatus.NOT_FOUND)

    def erase(self, userid: str) -> None:
        """Removes the person's logins, sessions, queues and presence."""
        self.call("DELETE", f"userids/{userid}")

    def post(self, path: str, body: Json) -> Json:
        return dict(self.call("POST", path, body).json())

    def call(self, method: str, path: str, body: Json | None = None, allowed: int | None = None) -> httpx.Response:
        """The request must be safe to repeat, because a node can fail after it has acted."""
        failures = []
        for url in sorted(self.urls, key=lambda url: url != self.last_good_url):
            try:
                response = self.send(method, f"{url}/api/v1/{path}", body)
            except httpx.TransportError as error:
                failures.append(f"{url}: {error}")
                continue
            if response.is_success or response.status_code == allowed:
                self.last_good_url = url
                return response
            failure = f"{response.url}: {response.status_code} {response.text}"
            if response.status_code in (HTTPStatus.BAD_REQUEST, HTTPStatus.REQUEST_ENTITY_TOO_LARGE):
                raise Refused(failure)
            if not response.is_server_error:
                raise BrokerError(failure)
            failures.append(failure)
        raise Unavailable("; ".join(failures))

    def send(self, method: str, url: str, body: Json | None) -> httpx.Response:
        """During a rotation, the node may know only the old token or only the new one."""
        for token in self.token.values():
            response = self.client.request(method, url, json=body, headers={"Authorization": f"Bearer {token}"})
            if response.status_code != HTTPStatus.UNAUTHORIZED:
                break
        return response
