"""A secret whose file the operator may replace while the backend runs."""

import logging
import time
from collections.abc import Callable
from pathlib import Path
from threading import Lock
from typing import Generic, TypeVar

# The broker notices a new file up to 2 s later than the backend, so the replaced values stay in use for a while.
OVERLAP_SECS = 10
FILE_BYTES_MAX = 4096

Value = TypeVar("Value")

log = logging.getLogger("backend")


class Secret(Generic[Value]):
    def __init__(self, source: Path | str, parse: Callable[[str], list[Value]]) -> None:
        """`source` is a file, or the secret itself. `parse` raises a ValueError whose text lacks the secret."""
        self.source = source
        self.parse = parse
        self.lock = Lock()
        self.text = self.read()
        self.current = parse(self.text)
        self.replaced: list[Value] = []
        self.replaced_until = 0.0

    def values(self) -> list[Value]:
        """The values that the broker may have now, oldest first."""
        with self.lock:
            now = time.monotonic()
            self.refresh(now)
            return self.replaced + self.current if now < self.replaced_until else self.current

    def refresh(self, now: float) -> None:
        """A file is empty or missing for a moment while it is replaced, so an unusable one changes nothing."""
        try:
            text = self.read()
        except OSError:
            text = ""
        if text == self.text:
            return
        self.text = text
        try:
            self.replaced, self.current = self.current, self.parse(text)
            self.replaced_until = now + OVERLAP_SECS
        except ValueError as error:
            log.warning("%s %s; its last value stays in use", self.source, error)

    def read(self) -> str:
        if isinstance(self.source, str):
            return self.source
        with self.source.open(encoding="utf-8-sig", errors="replace") as file:
            return file.read(FILE_BYTES_MAX)
