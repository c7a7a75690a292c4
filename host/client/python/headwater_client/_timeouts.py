"""Timeouts that a slow event loop cannot cause by itself."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

# More than a TCP or a TLS handshake takes. They pass in microseconds, unless the application keeps the loop busy.
_SPARE_TURNS = 12


class Timer:
    """Expires when its time is up and the event loop has then had a few turns to finish the work."""

    def __init__(self, scope: asyncio.Timeout) -> None:
        self._scope = scope
        self._loop = asyncio.get_running_loop()
        self._handle: asyncio.Handle | None = None

    def start(self, seconds: float) -> None:
        self.stop()
        self._handle = self._loop.call_later(seconds, self._count_down, _SPARE_TURNS)

    def stop(self) -> None:
        if self._handle is not None:
            self._handle.cancel()

    def expired(self) -> bool:
        return self._scope.expired()

    def _count_down(self, turns: int) -> None:
        if turns > 0:
            self._handle = self._loop.call_soon(self._count_down, turns - 1)
        else:
            self._scope.reschedule(self._loop.time())


@asynccontextmanager
async def time_limit(seconds: float | None) -> AsyncIterator[Timer]:
    """Like `asyncio.timeout`. With `None`, the caller starts the timer."""
    async with asyncio.timeout(None) as scope:
        timer = Timer(scope)
        if seconds is not None:
            timer.start(seconds)
        try:
            yield timer
        finally:
            timer.stop()
