"""Signs people up, in and out, and erases them.

A person has a name, a password and a random userid. The broker never learns the first two. Each device gets a random
login instead, so that it can be revoked alone. That login opens both the broker and this backend.
"""

import re
import secrets
from http import HTTPStatus
from threading import BoundedSemaphore

from flask import Blueprint, abort, request
from werkzeug.datastructures import WWWAuthenticate
from werkzeug.exceptions import Unauthorized
from werkzeug.security import check_password_hash, generate_password_hash

from broker import Broker, Json, Login
from chat import parse_object
from database import Account, Database
from limits import count_attempt, place_in, visitor_address
from settings import Settings

# With other alphabets, two names could look the same.
NAME = re.compile(r"[A-Za-z0-9._-]{1,32}")
# JSON can hold half of a surrogate pair, which UTF-8 cannot.
PASSWORD = re.compile(r"[^\ud800-\udfff]{8,200}")
BODY_BYTES_MAX = 4096
# A further sign-in ends the oldest device's login.
DEVICES_MAX = 20
# A password's hash takes 32 MB, and a call of the broker can hang. This limit applies to each worker process.
CHANGES_AT_ONCE = 4

# These limits are for one hour. One address alone cannot use up those of the site or of a person.
SIGN_UPS_PER_ADDRESS = 100
SIGN_UPS_PER_SITE = 300
PASSWORD_CHECKS_PER_ADDRESS = 200
PASSWORD_CHECKS_PER_PERSON = 300


def blueprint(settings: Settings, database: Database, broker: Broker) -> Blueprint:
    accounts = Blueprint("accounts", __name__)
    places = BoundedSemaphore(CHANGES_AT_ONCE)

    @accounts.post("/account")
    @place_in(places)
    def sign_up() -> Json:
        """A repeat with the same password signs in, because the first response may have been lost."""
        name, password = read_name_and_password()
        account = find_account(database, name) or create_account(name, password)
        if not is_password_of(account, password):
            abort(HTTPStatus.CONFLICT, "This name is taken.")
        return add_device(database, broker, account)

    @accounts.get("/account")
    def show_account() -> Json:
        account = account_of(database, authenticate(database))
        return {"name": account.name, "brokerUrls": broker.home_of(account.userid).ws_urls}

    @accounts.delete("/account")
    @place_in(places)
    def erase() -> Json:
        account = account_of(database, authenticate(database))
        name, password = read_name_and_password()
        if name != account.name or not is_password_of(account, password):
            abort(HTTPStatus.FORBIDDEN, "The password is wrong.")
        # The broker goes first, so that the person can try again if it is down.
        broker.erase(account.userid)
        database.erase(account.userid)
        # Another device may have renewed its login in between.
        broker.erase(account.userid)
        return {}

    @accounts.post("/device")
    @place_in(places)
    def sign_in() -> Json:
        name, password = read_name_and_password()
        account = find_account(database, name)
        if account is None or not is_password_of(account, password):
            abort(HTTPStatus.FORBIDDEN, "The name or the password is wrong.")
        return add_device(database, broker, account)

    @accounts.put("/device")
    @place_in(places)
    def renew() -> Json:
        """An app asks for this when the broker has refused it, because a restore may have removed its login.

        The new login equals the lost one, so all tabs of a browser still share it, and a repeat adds no second one.
        """
        login = authenticate(database)
        broker.ensure_user(login)
        if database.userid_of(login.username, login.password) is None:
            # The device has signed out in between.
            broker.home_of(login.userid).delete_user(login.username)
            raise signed_out()
        return {}

    @accounts.delete("/device")
    @place_in(places)
    def sign_out() -> Json:
        login = authenticate(database)
        remove_device(database, broker.home_of(login.userid), login.username)
        return {}

    @accounts.get("/person")
    def find_person() -> Json:
        """Takes the parameter `name` or `userid`."""
        authenticate(database)
        with database.transaction(writes=False) as transaction:
            by_name = transaction.account_named(request.args.get("name", ""))
            account = by_name or transaction.account(request.args.get("userid", ""))
        if account is None:
            abort(HTTPStatus.NOT_FOUND, "Nobody has this name.")
        return {"userid": account.userid, "name": account.name}

    def create_account(name: str, password: str) -> Account:
        """Returns the account that has the name afterwards. Of two concurrent sign-ups, only one creates it."""
        address = visitor_address(settings.is_behind_proxy)
        count_attempt(database, {f"sign-ups from {address}": SIGN_UPS_PER_ADDRESS, "sign-ups": SIGN_UPS_PER_SITE})
        account = Account(broker.new_userid(), name, generate_password_hash(password))
        with database.transaction(writes=True) as transaction:
            return transaction.account_named(name) or transaction.add_account(account)

    def is_password_of(account: Account, password: str) -> bool:
        limits = {
            f"password checks from {visitor_address(settings.is_behind_proxy)}": PASSWORD_CHECKS_PER_ADDRESS,
            f"password checks for {account.userid}": PASSWORD_CHECKS_PER_PERSON,
        }
        count_attempt(database, limits)
        return check_password_hash(account.password_hash, password)

    return accounts


def authenticate(database: Database) -> Login:
    """Takes a device's login by HTTP Basic authentication."""
    given = request.authorization
    if given is None or given.type != "basic":
        raise signed_out()
    username, password = given.username or "", given.password or ""
    userid = database.userid_of(username, password)
    if userid is None:
        raise signed_out()
    return Login(username, userid, password)


def signed_out() -> Unauthorized:
    return Unauthorized("This device is not signed in.", www_authenticate=WWWAuthenticate("basic", {"realm": "chat"}))


def read_name_and_password() -> tuple[str, str]:
    """Another site's page cannot send JSON's content type, so it cannot make its visitors sign up."""
    request.max_content_length = BODY_BYTES_MAX
    body = parse_object(request.get_data(as_text=True)) if request.is_json else {}
    name, password = body.get("name"), body.get("password")
    if not isinstance(name, str) or not NAME.fullmatch(name):
        abort(HTTPStatus.BAD_REQUEST, "A name has 1 to 32 of these characters: A-Z a-z 0-9 . _ -")
    if not isinstance(password, str) or not PASSWORD.fullmatch(password):
        abort(HTTPStatus.BAD_REQUEST, "A password has 8 to 200 characters.")
    return name, password


def find_account(database: Database, name: str) -> Account | None:
    with database.transaction(writes=False) as transaction:
        return transaction.account_named(name)


def account_of(database: Database, login: Login) -> Account:
    with database.transaction(writes=False) as transaction:
        account = transaction.account(login.userid)
    if account is None:
        raise signed_out()
    return account


def add_device(database: Database, broker: Broker, account: Account) -> Json:
    login = Login(secrets.token_hex(12), account.userid, secrets.token_urlsafe(24))
    broker.ensure_user(login)
    with database.transaction(writes=True) as transaction:
        is_erased = transaction.account(account.userid) is None
        if not is_erased:
            transaction.add_device(login)
        surplus = transaction.devices(account.userid)[DEVICES_MAX:]
    if is_erased:
        broker.erase(account.userid)
        raise signed_out()
    for username in surplus:
        remove_device(database, broker.home_of(account.userid), username)
    return vars(login)


def remove_device(database: Database, broker: Broker, username: str) -> None:
    """Calls the broker before and after the database, for the same reasons as an erasure."""
    broker.delete_user(username)
    with database.transaction(writes=True) as transaction:
        transaction.remove_device(username)
    broker.delete_user(username)
