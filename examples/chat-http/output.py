"""Writes to the terminal."""

import sys


def say(line: str) -> None:
    """`print` writes the line break separately, which mixes the lines of several threads."""
    sys.stdout.write(f"{line}\n")
    sys.stdout.flush()
