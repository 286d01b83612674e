"""Runs examples/chat-http, which must be on PYTHONPATH, with the people of the run on two cells.

All are contacts of each other. Any three have a room, whose name lists them. Each has an account, and one device with
PASSWORD. The brokers get that login when the device asks for it.
"""

import itertools
import os
from pathlib import Path

import app
import people
from broker import Login
from database import Account, Database

userids = os.environ["USERIDS"].split(",")
people.CONTACTS.update(dict.fromkeys(userids, userids))
people.ROOMS.update({",".join(members): list(members) for members in itertools.permutations(userids, 3)})
with Database(Path(os.environ["CHAT_DATABASE"])).transaction(writes=True) as transaction:
    for userid in userids:
        if transaction.account(userid) is None:
            transaction.add_account(Account(userid, name=userid, password_hash=""))
            transaction.add_device(Login(f"{userid}-app", userid, os.environ["PASSWORD"]))
app.main()
