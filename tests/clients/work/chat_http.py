"""Runs examples/chat-http, which must be on PYTHONPATH, with the people of the promise run.

All are contacts of each other. Any three have a room, whose name lists them.
"""

import itertools
import os
import uuid

import app
import chat
import people

userids = os.environ["USERIDS"].split(",")
people.CONTACTS.update(dict.fromkeys(userids, userids))
people.ROOMS.update({",".join(members): list(members) for members in itertools.permutations(userids, 3)})
if os.environ.get("CIQADAMQ_FAULTS_WITHOUT") == "keys":
    chat.key_of = lambda *_: str(uuid.uuid4())
app.main()
