"""Lets the backend serve several independent clusters, called cells. docs/operating/cells.md explains them.

Each user lives in one cell. A `Router` takes the place of the `Broker`, and passes each call on to the cells of the
users whom it concerns. A site of one cluster gets a plain `Broker`, and runs nothing else of this file.
"""

import logging
import random
import time
from collections import defaultdict

from broker import Broker, BrokerError, Json, Login, Unavailable
from cell_courier import Courier
from cell_directory import Directory, prepare
from cell_settings import FIRST, entries, load_cells, load_sign_up_cells
from database import Database
from settings import Settings

# The messages on these topics carry a stored text.
TEXT_TOPICS = ("chat/{userid}/inbox", "chat/{userid}/sent", "chat/{userid}/room")
# The userid whose presence has changed follows this prefix.
PRESENCE_PREFIX = "presence/{userid}/"

# The messages of each item, by its id.
Messages = dict[str, list[Json]]

log = logging.getLogger("backend")


def count(settings: Settings) -> int:
    return 1 + len(entries(settings.cells))


def connect(settings: Settings, database: Database) -> list[Broker]:
    """Returns a broker for the requests of each cell. Any of them can serve the visitors' requests."""
    cells = load_cells(settings)
    sign_up_cells = load_sign_up_cells(settings, list(cells))
    prepare(database, list(cells))
    if len(cells) == 1:
        return [Broker(settings)]
    brokers = {name: Broker(cells[name]) for name in cells}
    return [Router(name, cells[name], brokers, database, sign_up_cells) for name in cells]


def expel_strays(broker: Broker, items: list[Json]) -> None:
    """Erases the users who are active in the cell of a request, but live in another.

    A restore of the database or of a cell can leave a login in the wrong cell, where its device would get no texts.
    The erasure makes that device ask for its cell again.
    """
    if not isinstance(broker, Router):
        return
    senders = [item["sender"] for item in items if item["type"] == "message" and item["sender"]]
    arrivals = [item["event"]["userid"] for item in items if item["type"] == "presence" and item["event"]["online"]]
    userids = list({*senders, *arrivals})
    with broker.database.transaction(writes=False) as transaction:
        homes = Directory(transaction).homes(userids)
        foreign = [userid for userid in userids if homes.get(userid, FIRST) != broker.name]
        # A cell can also have users that are not this backend's, such as the probe of its monitoring.
        strays = [userid for userid in foreign if transaction.account(userid) or transaction.devices(userid)]
    for userid in strays:
        log.warning("%s does not live in the cell %s, and is erased there", userid, broker.name)
        try:
            broker.brokers[broker.name].erase(userid)
        except BrokerError as error:
            # The request's texts must not wait for this. The user's next text causes another attempt.
            log.warning("cannot erase %s: %s", userid, error)


class Router(Broker):
    """Serves the requests of one cell. It inherits `check`, so a probe tests only the cell that has sent it."""

    def __init__(
        self, name: str, settings: Settings, brokers: dict[str, Broker], database: Database, sign_up_cells: list[str]
    ) -> None:
        super().__init__(settings)
        self.name = name
        self.brokers = brokers
        self.database = database
        self.sign_up_cells = sign_up_cells
        self.couriers = {cell: Courier(cell, brokers[cell]) for cell in brokers if cell != name}

    def publish(self, messages: Messages) -> list[str]:
        """A failure of this cell fails the request, as with one cluster. Another cell fails only its own items."""
        parts = self.split(messages)
        own = parts.pop(self.name, {})
        failed: set[str] = set()
        for cell in set(parts) - set(self.couriers):
            log.warning("a user has moved to the cell %s; restart the backend with that cell in CHAT_CELLS", cell)
            failed.update(parts.pop(cell))

        started_at = time.monotonic()
        calls = {cell: self.couriers[cell].start(parts[cell]) for cell in parts}
        failed.update(set(own) - set(super().publish(own)))
        for cell, call in calls.items():
            courier = self.couriers[cell]
            if call:
                courier.wait(call, started_at)
            # A retry of a presence event would hold up the user's later ones, also for the contacts in healthy cells.
            lasting = [item_id for item_id, part in parts[cell].items() if not is_presence(part[0])]
            failed.update(item_id for item_id in lasting if not courier.has_confirmed(item_id))
        return [item_id for item_id in messages if item_id not in failed]

    def split(self, messages: Messages) -> dict[str, Messages]:
        """Returns the messages for each cell, which name only the userids of that cell."""
        parts: dict[str, Messages] = defaultdict(dict)
        with self.database.transaction(writes=False) as transaction:
            directory = Directory(transaction)
            for item_id in messages:
                for message in messages[item_id]:
                    for cell, userids in self.recipients_by_cell(directory, message).items():
                        parts[cell].setdefault(item_id, []).append(message | {"userids": userids})
        return parts

    def recipients_by_cell(self, directory: Directory, message: Json) -> dict[str, list[str]]:
        if message["topic"] in TEXT_TOPICS:
            sender, _, text_id = message["idempotency_key"].rpartition(":")
            groups = group_by_cell(message["userids"], directory.split(sender, text_id))
            # An old text can name a cell that was removed. Its users have moved, and get the text from the history.
            return {cell: groups[cell] for cell in groups if cell in self.brokers or cell in directory.served_cells()}
        # After a move, the old cell's "offline" could arrive behind the new cell's "online".
        if is_presence(message) and directory.home(message["topic"].removeprefix(PRESENCE_PREFIX)) != self.name:
            return {}
        return group_by_cell(message["userids"], directory.homes(message["userids"]))

    def presence(self, userids: list[str]) -> Json:
        with self.database.transaction(writes=False) as transaction:
            homes = Directory(transaction).homes(userids)
        presence: Json = {}
        for cell, residents in group_by_cell(userids, homes).items():
            presence |= self.broker_of(cell).presence(residents)["presence"]
        return {"presence": presence}

    def new_userid(self) -> str:
        """A lost cell fails the sign-up here. The name would otherwise stay with an account that cannot sign in."""
        userid = super().new_userid()
        cell = random.choice(self.sign_up_cells)
        self.brokers[cell].check()
        with self.database.transaction(writes=True) as transaction:
            Directory(transaction).set_home(userid, cell)
        return userid

    def home_of(self, userid: str) -> Broker:
        with self.database.transaction(writes=False) as transaction:
            return self.broker_of(Directory(transaction).home(userid))

    def ensure_user(self, login: Login) -> bool:
        """A login must not stay in a cell that its user has left, because the device would get no texts there."""
        home = self.settled_home_of(login.userid)
        if home is not None:
            was_created = home.ensure_user(login)
            if self.settled_home_of(login.userid) is home:
                return was_created
            home.delete_user(login.username)
        raise Unavailable(f"{login.userid} is moving to another cell")

    def erase(self, userid: str) -> None:
        """An erasure calls this before and after it deletes the account. Only the second call forgets the home."""
        with self.database.transaction(writes=True) as transaction:
            is_account_gone = transaction.account(userid) is None
            if is_account_gone:
                Directory(transaction).forget(userid)
        if is_account_gone:
            # This clears the forgotten rows from SQLite's log.
            self.database.erase(userid)
        # After a restore, any cell can have a login of the user.
        for broker in self.brokers.values():
            broker.erase(userid)

    def settled_home_of(self, userid: str) -> Broker | None:
        """Returns None while the user is moving."""
        with self.database.transaction(writes=False) as transaction:
            directory = Directory(transaction)
            return None if directory.moving_until(userid) else self.broker_of(directory.home(userid))

    def broker_of(self, cell: str) -> Broker:
        if cell not in self.brokers:
            raise Unavailable(f"the backend was started without the cell {cell} in CHAT_CELLS")
        return self.brokers[cell]


def group_by_cell(userids: list[str], homes: dict[str, str]) -> dict[str, list[str]]:
    groups = defaultdict(list)
    for userid in userids:
        groups[homes.get(userid, FIRST)].append(userid)
    return groups


def is_presence(message: Json) -> bool:
    return str(message["topic"]).startswith(PRESENCE_PREFIX)
