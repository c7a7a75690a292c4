"""Failures, and waiting for a condition."""

import time
from collections.abc import Callable
from typing import TypeVar

# Seconds. It only catches hangs.
PATIENCE = 300

T = TypeVar("T")


class Failure(Exception):
    """A check, or a request or command that it needs, has failed."""


def expect(condition: object, message: str) -> None:
    if not condition:
        raise Failure(message)


def eventually(what: str, condition: Callable[[], T | None]) -> T:
    """Returns the first true result of `condition`, which may raise `Failure` until then."""
    start = time.monotonic()
    while True:
        cause = ""
        try:
            if result := condition():
                return result
        except Failure as error:
            cause = f": {error}"

        waited = time.monotonic() - start
        expect(waited < PATIENCE, f"timed out waiting for {what}{cause}")
        # Some conditions run expensive commands.
        time.sleep(min(0.02 + waited / 10, 0.5))
