"""Reads the settings of a site with several cells.

The backend's usual variables describe the cell named `first`. CHAT_CELLS names the `backend.env` of each further cell.
"""

import re
from itertools import combinations
from pathlib import Path
from urllib.parse import urlsplit

from settings import Settings, SettingsError, parse_variables, read_variables

FIRST = "first"
NAME = re.compile(r"[a-z0-9-]{1,32}")


def load_cells(settings: Settings) -> dict[str, Settings]:
    """Returns the settings of each cell by its name, beginning with the first cell."""
    cells = {FIRST: settings}
    for entry in entries(settings.cells):
        name, _, file = entry.partition("=")
        if not NAME.fullmatch(name) or not file:
            raise SettingsError("each entry of CHAT_CELLS must look like NAME=FILE, with 1 to 32 of a-z 0-9 - as NAME")
        if name in cells:
            raise SettingsError(f"CHAT_CELLS: another cell has the name {name}")
        try:
            # The environment describes the first cell, so it must not override this file.
            cells[name] = parse_variables(read_variables(Path(file)), Path(file))
        except SettingsError as error:
            raise SettingsError(f"CHAT_CELLS: the cell {name}: {error}") from error
    for one, other in combinations(cells, 2):
        if conflict := find_conflict(cells[one], cells[other]):
            raise SettingsError(f"CHAT_CELLS: the cells {one} and {other} {conflict}")
    return cells


def load_sign_up_cells(settings: Settings, names: list[str]) -> list[str]:
    """Returns the cells that take new users."""
    chosen = entries(settings.sign_up_cells)
    for name in chosen:
        if name not in names:
            raise SettingsError(f"CHAT_SIGN_UP_CELLS: there is no cell {name}; the cells are {', '.join(names)}")
    return chosen or names


def entries(variable: str) -> list[str]:
    return [entry.strip() for entry in variable.split(",")] if variable else []


def find_conflict(one: Settings, other: Settings) -> str | None:
    if set(one.api_urls) & set(other.api_urls):
        return "have the same API URL"
    if set(one.ws_urls) & set(other.ws_urls):
        return "have the same WebSocket URL, so a device could not follow a move"
    if set(one.webhooks.text.split()) & set(other.webhooks.text.split()):
        return "have the same signing secret, so the backend could not tell their requests apart"
    if urlsplit(one.backend_url).path != urlsplit(other.backend_url).path:
        return "have different paths in CIQADAMQ_BACKEND_URL, but the backend serves only one"
    return None
