"""Stores and routes texts, and turns the broker's events into ticks and presence.

The broker can send any item again, so every stored message has an idempotency key.
"""

import json
import logging
import re
import sqlite3

import push
from broker import Broker, Json
from database import Database, Text, Transaction
from output import say
from people import CONTACTS, ROOMS

# An id must fit an idempotency key and a receipt.
ID = re.compile(r"[A-Za-z0-9_-]{1,64}")
# A forwarded message must fit `mqtt.max_packet_size`, and JSON takes up to twelve bytes for a character.
TEXT_LENGTH_MAX = 50_000
# Old presence is useless, so it must not wait for a slow device.
PRESENCE_SECS = 10

log = logging.getLogger("backend")


class InvalidText(Exception):
    """The text itself is at fault, so each further attempt would fail too. Its sender gets the reason."""


def handle(database: Database, broker: Broker, items: list[Json]) -> list[str]:
    """Returns the ids of the items that are done. A list takes one commit and, as a rule, one call of the API."""
    # A probe is an empty list, and must fail while the API or the database is down.
    if not items:
        broker.check()
        database.check()
        return []
    pushes = [item for item in items if item["type"] == "offline"]
    others = [item for item in items if item["type"] != "offline"]
    messages = {}
    with database.transaction(writes=any(item["type"] == "message" for item in items)) as transaction:
        for item in others:
            try:
                messages[item["id"]] = messages_for(transaction, item)
            except sqlite3.Error:
                raise
            except Exception:
                log.exception("the item %s failed", item["id"])
    return broker.publish(messages) + push.handle(pushes)


def messages_for(transaction: Transaction, item: Json) -> list[Json]:
    """Returns the messages to publish for an item."""
    match item:
        case {"type": "message"}:
            return receive(transaction, item)
        case {"type": "delivered", "event": receipt}:
            return tick(receipt)
        case {"type": "presence", "event": event}:
            return forward_presence(event)
        case {"type": "dropped", "event": event}:
            # The device itself learns of the loss from its epoch.
            say(f"a device of {event['userid']} has lost messages ({event['reason']})")
    return []


def receive(transaction: Transaction, item: Json) -> list[Json]:
    """The broker vouches for `sender`. The user has written all of the payload."""
    sender = item["sender"]
    body = parse_object(item["payload"])
    text_id = body.get("id")
    if sender is None or not isinstance(text_id, str) or not ID.fullmatch(text_id):
        log.warning("dropped a message on %r, which lacks a sender or a valid id", item["topic"])
        return []
    # A retry uses the stored text. With a room's current members, the broker would take it for a new message.
    text = transaction.find(sender, text_id)
    if text is None:
        try:
            text = validate(transaction, sender, body, item["at"])
        except InvalidText as error:
            return [envelope([sender], "refused", {"id": text_id, "reason": str(error)}, key_of(sender, text_id))]
        transaction.add(text)
    return route(text)


def validate(transaction: Transaction, sender: str, body: Json, sent_at: int) -> Text:
    content = body.get("text")
    if not isinstance(content, str) or len(content) > TEXT_LENGTH_MAX:
        raise InvalidText(f"the text must be a string of at most {TEXT_LENGTH_MAX} characters")
    fields = {"id": body["id"], "from": sender, "at": sent_at, "text": content}
    match body:
        case {"room": str(room)}:
            members = ROOMS.get(room, [])
            if sender not in members:
                raise InvalidText("the sender is no member of the room")
            return Text(fields | {"room": room}, members)
        case {"to": str(recipient)}:
            if not may_write(transaction, sender, recipient):
                raise InvalidText("the recipient is no contact of the sender")
            return Text(fields | {"to": recipient}, [sender, recipient])
    raise InvalidText("the text has no recipient")


def may_write(transaction: Transaction, sender: str, recipient: str) -> bool:
    """The sender needs an account too, because the broker still delivers the waiting texts of an erased person."""
    if recipient in CONTACTS.get(sender, []):
        return True
    return all(ID.fullmatch(userid) and transaction.account(userid) for userid in (sender, recipient))


def route(text: Text) -> list[Json]:
    body = text.body
    key = key_of(body["from"], body["id"])
    # Receipts and push events repeat these properties.
    properties = {"properties": {"correlation_data": body["id"], "user_properties": [["from", body["from"]]]}}
    if "room" in body:
        return [envelope(text.recipients, "room", body, key, events=("offline",)) | properties]
    inbox = envelope([body["to"]], "inbox", body, key, events=("offline", "delivered")) | properties
    # The sender's copy goes first, so that its tick cannot overtake it.
    return [envelope([body["from"]], "sent", body, key), inbox]


def tick(receipt: Json) -> list[Json]:
    """Tells a text's sender that a device of the recipient has acknowledged it."""
    sender = dict(receipt.get("user_properties", [])).get("from")
    text_id = receipt.get("correlation_data")
    # Other publishers' messages have receipts too, as all messages do until cluster version 9 is in force.
    if receipt["topic"] == f"chat/{receipt['userid']}/inbox" and sender and text_id:
        return [envelope([sender], "delivered", {"id": text_id}, key_of(sender, text_id))]
    return []


def forward_presence(event: Json) -> list[Json]:
    """An offline device gets nothing, and asks when it connects. The devices ignore a repeat by its `at`."""
    contacts = CONTACTS.get(event["userid"])
    if not contacts:
        return []
    notice = {
        "topic": "presence/{userid}/" + event["userid"],
        "userids": contacts,
        "payload": json.dumps(event),
        "qos": 0,
        "online_only": True,
        "properties": {"message_expiry_secs": PRESENCE_SECS},
    }
    return [notice]


def envelope(userids: list[str], kind: str, body: Json, key: str, events: tuple[str, ...] = ()) -> Json:
    """The broker puts each userid in place of `{userid}`, and reports a push even for a user without a session.

    The message causes only the named events.
    """
    return {
        "topic": "chat/{userid}/" + kind,
        "userids": userids,
        "payload": json.dumps(body),
        "qos": 2,
        "idempotency_key": key,
        "events": events,
    }


def key_of(sender: str, text_id: str) -> str:
    """The id also covers a phone that sends twice. With the userid, no user can suppress another's message."""
    return f"{sender}:{text_id}"


def parse_object(payload: str) -> Json:
    """A user can send any bytes. Anything but a JSON object gives an empty one."""
    try:
        value = json.loads(payload)
    except (ValueError, RecursionError):
        return {}
    return value if isinstance(value, dict) else {}
