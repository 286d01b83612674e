"""Sends a push notification for a text that no device of a user has acknowledged."""

import json
import logging
import time
from concurrent.futures import ThreadPoolExecutor, wait

from broker import Json
from output import say
from people import CONTACTS

# An outage must not be followed by outdated notifications.
AGE_MAX_SECS = 15 * 60
# This is the longest time for which a push service can hold a thread of the web server.
CALL_SECS = 5

log = logging.getLogger("backend")


def handle(items: list[Json]) -> list[str]:
    """Calls the push service for all items at once, and returns the ids of those that are done."""
    if not items:
        return []
    pool = ThreadPoolExecutor(len(items))
    calls = {pool.submit(notify, item["event"]): item["id"] for item in items}
    pool.shutdown(wait=False)
    ended, _ = wait(calls, timeout=CALL_SECS)
    done = []
    for call, item_id in calls.items():
        failure = call.exception() if call in ended else TimeoutError()
        if failure:
            log.warning("the push for %s failed: %r", item_id, failure)
        else:
            done.append(item_id)
    return done


def notify(event: Json) -> None:
    userid = event["userid"]
    # The payload may be cut off, so the sender comes from a property.
    sender = dict(event.get("user_properties", [])).get("from")
    is_text = event["topic"] in (f"chat/{userid}/inbox", f"chat/{userid}/room")
    is_old = time.time() - event["at"] / 1000 > AGE_MAX_SECS
    if not is_text or not sender or sender == userid or is_old:
        return
    call_push_service(userid, event["reason"], f"{sender} wrote {summarize(sender, event)}")


def summarize(sender: str, event: Json) -> str:
    """The stand-in for the push service writes to the log, so only the demonstration's users are quoted."""
    if sender not in CONTACTS:
        return "a text"
    return "a long text" if event["truncated"] else json.dumps(json.loads(event["payload"])["text"])


def call_push_service(userid: str, reason: str, line: str) -> None:
    """Stands in for FCM or APNs. Give a real call the timeout CALL_SECS, and raise only if a retry could succeed."""
    say(f"push to {userid} ({reason}): {line}")
