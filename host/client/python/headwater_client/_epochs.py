"""Numbers a client's appends, so that copies of a process, as from a memory snapshot, do not repeat each other's.

The server would take the later append for a duplicate, and acknowledge it without storing it.
"""

import secrets
import time

from ._process import current_process
from ._protocol import new_producer_id

# An epoch is `tick * _SPREAD + noise`, and must stay below 2^53. The ticks last for 99 days.
_SPREAD = 1 << 20
_TICKS = 1 << 33


class Epochs:
    def __init__(self) -> None:
        # One id serves all appends, because a stream accepts only 10,000 of them in an hour.
        self._producer: str | None = None
        self._process = current_process()
        self._drawn_at = 0
        self._tick = 0

    def next(self) -> tuple[str, int]:
        """Returns the producer id, and a higher epoch each time, even if the clock steps back."""
        milliseconds = time.time_ns() // 1_000_000
        process = current_process()
        # By following the clock, copies that take turns do not fence each other.
        self._tick = max(self._tick + 1, milliseconds - self._drawn_at)
        if self._producer is None or self._process != process or self._tick >= _TICKS:
            self._producer = new_producer_id()
            self._process = process
            self._drawn_at = milliseconds
            self._tick = 0
        return self._producer, self._tick * _SPREAD + _noise()

    def abandon(self, producer: str) -> None:
        """Leaves the id to the copy that has fenced this one."""
        if self._producer == producer:
            self._producer = None


def _noise() -> int:
    """Copies may share their clock or the state of their random generator, so both count."""
    return (secrets.randbits(32) + time.perf_counter_ns() // 1000) % _SPREAD
