"""Routes messages, and turns the broker's events into ticks, presence and push notifications.

The broker can send any request again, so every stored message has an idempotency key.
"""

import json
import re
import sys

from broker import Broker, Json
from people import CONTACTS, ROOMS

# An id must fit an idempotency key and a receipt.
ID = re.compile(r"[A-Za-z0-9_-]{1,64}")
# A forwarded message must fit `mqtt.max_packet_size`, and JSON takes up to twelve bytes for a character.
TEXT_LENGTH_MAX = 50_000
# Old presence is useless, so it must not wait in the queues of offline devices.
PRESENCE_SECS = 10


class InvalidMessage(Exception):
    """The message itself is at fault, so each further attempt would fail too."""


def handle(broker: Broker, delivery: Json) -> None:
    """Returns when the work for a request of the broker is done."""
    match delivery["type"]:
        case "message":
            route(broker, delivery["sender"], parse_object(delivery["payload"]))
        case "delivered":
            tick(broker, delivery["event"])
        case "presence":
            forward_presence(broker, delivery["event"])
        case "offline":
            push(delivery["event"])
        case "dropped":
            report_loss(delivery["event"])


def route(broker: Broker, sender: str | None, body: Json) -> None:
    """The broker vouches for `sender`. The user has written all of `body`."""
    message_id = body.get("id")
    text = body.get("text")
    if sender is None:
        raise InvalidMessage("no user has sent it")
    if not isinstance(message_id, str) or not ID.fullmatch(message_id):
        raise InvalidMessage("the id is invalid")
    if not isinstance(text, str) or len(text) > TEXT_LENGTH_MAX:
        raise InvalidMessage("the text is invalid")
    message = {"id": message_id, "from": sender, "text": text}
    match body:
        case {"room": str(room)}:
            route_to_room(broker, message | {"room": room})
        case {"to": str(recipient)}:
            route_to_person(broker, message | {"to": recipient})
        case _:
            raise InvalidMessage("the message has no recipient")


def route_to_person(broker: Broker, message: Json) -> None:
    sender = message["from"]
    if message["to"] not in CONTACTS.get(sender, []):
        raise InvalidMessage("the recipient is no contact of the sender")
    key = key_of(sender, message["id"])
    # A receipt has no payload, but it repeats these properties.
    properties = {"correlation_data": message["id"], "user_properties": [["from", sender]]}
    # The sender's copy goes first, so that its tick cannot overtake it.
    broker.publish(
        envelope([sender], "sent", message, key),
        envelope([message["to"]], "inbox", message, key) | {"properties": properties},
    )


def route_to_room(broker: Broker, message: Json) -> None:
    # These rooms never change. If yours do, store the members with the message: a retry for others is a new message.
    members = ROOMS.get(message["room"], [])
    if message["from"] not in members:
        raise InvalidMessage("the sender is no member of the room")
    broker.publish(envelope(members, "room", message, key_of(message["from"], message["id"])))


def tick(broker: Broker, receipt: Json) -> None:
    """Tells a message's sender that a device of the recipient has acknowledged it."""
    sender = dict(receipt.get("user_properties", [])).get("from")
    message_id = receipt.get("correlation_data")
    # The senders' copies and the ticks themselves have receipts too.
    if receipt["topic"] == f"chat/{receipt['userid']}/inbox" and sender and message_id:
        broker.publish(envelope([sender], "delivered", {"id": message_id}, key_of(sender, message_id)))


def forward_presence(broker: Broker, event: Json) -> None:
    """QoS 0 displaces no queued message and causes no push. The devices ignore a repeat by its `at`."""
    if contacts := CONTACTS.get(event["userid"]):
        notice = {
            "topic": "presence/{userid}/" + event["userid"],
            "userids": contacts,
            "payload": json.dumps(event),
            "qos": 0,
            "properties": {"message_expiry_secs": PRESENCE_SECS},
        }
        broker.publish(notice)


def push(event: Json) -> None:
    """A real backend calls its push service here, and raises an exception if a later attempt could succeed."""
    userid = event["userid"]
    if event["topic"] not in (f"chat/{userid}/inbox", f"chat/{userid}/room"):
        return
    text = "a long message"
    if not event.get("truncated"):
        message = parse_object(event["payload"])
        # The sender is a member of the room too.
        if message.get("from") == userid:
            return
        text = f"{message.get('from')} wrote {json.dumps(message.get('text'))}"
    say(f"push to {userid} ({event['reason']}): {text}")


def report_loss(event: Json) -> None:
    """The device itself learns of the loss from its epoch."""
    say(f"a device of {event['userid']} has lost messages ({event['reason']})")


def envelope(userids: list[str], kind: str, body: Json, key: str) -> Json:
    """The broker puts each userid in place of `{userid}`, and reports a push even for a user without a session."""
    return {
        "topic": "chat/{userid}/" + kind,
        "userids": userids,
        "payload": json.dumps(body),
        "qos": 2,
        "idempotency_key": key,
    }


def key_of(sender: str, message_id: str) -> str:
    """The id also covers a phone that sends twice. With the userid, no user can suppress another's message."""
    return f"{sender}:{message_id}"


def parse_object(payload: str) -> Json:
    """A user can send any bytes. Those that are not UTF-8 arrive in base64, which is never a JSON object."""
    try:
        value = json.loads(payload)
    except (ValueError, RecursionError) as error:
        raise InvalidMessage("the payload is not JSON") from error
    if not isinstance(value, dict):
        raise InvalidMessage("the payload is not a JSON object")
    return value


def say(line: str) -> None:
    """`print` writes the line break separately, which mixes the lines of several threads."""
    sys.stdout.write(f"{line}\n")
    sys.stdout.flush()
