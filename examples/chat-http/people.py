"""Stands in for the users, contacts and rooms of a real backend."""

import hmac

CONTACTS = {"u1": ["u2"], "u2": ["u1"]}
# No device of u3 has ever connected.
ROOMS = {"lobby": ["u1", "u2", "u3"]}
# Each device has its own username, so that a lost phone can be revoked alone.
DEVICES = {"u1-phone": "u1", "u1-laptop": "u1", "u2-phone": "u2", "u2-laptop": "u2"}


def logins(secret: str) -> list[dict[str, str]]:
    """Each start derives the same passwords. A real backend creates a random one when a device signs in."""
    return [
        {"username": username, "userid": userid, "password": password_of(secret, username)}
        for username, userid in DEVICES.items()
    ]


def userid_of(secret: str, username: str, password: str) -> str | None:
    """Returns None unless the login is right."""
    is_right = hmac.compare_digest(password.encode(), password_of(secret, username).encode())
    return DEVICES.get(username) if is_right else None


def password_of(secret: str, username: str) -> str:
    return hmac.digest(secret.encode(), username.encode(), "sha256").hex()
