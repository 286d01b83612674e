"""Stands in for the contacts and rooms of a real backend. Only the demonstration fills them.

People who have signed up can all write to each other. They see no presence, which goes only to contacts.
"""

# The userids of each user's contacts.
CONTACTS: dict[str, list[str]] = {}
# The userids of each room's members.
ROOMS: dict[str, list[str]] = {}
