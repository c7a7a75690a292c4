"""Makes replies send their messages at the same moment, so that they share a request."""

import asyncio
import math


class Pacer:
    def __init__(self, interval: float) -> None:
        self._interval = interval
        self._waiting: dict[asyncio.Future[None], str] = {}
        self._last_time = -math.inf
        self._last_streams: list[str] = []

    def add(self, stream: str, due: asyncio.Future[None]) -> None:
        """Completes `due` with the next round. That starts at once after a pause, or if one stream writes alone."""
        if not self._waiting:
            loop = due.get_loop()
            start = self._last_time + self._interval
            if start <= loop.time() or self._last_streams == [stream]:
                loop.call_soon(self._start_round)
            else:
                loop.call_at(start, self._start_round)
        self._waiting[due] = stream

    def _start_round(self) -> None:
        self._last_time = asyncio.get_running_loop().time()
        self._last_streams = list(self._waiting.values())
        for due in self._waiting:
            wake(due)
        self._waiting.clear()


def wake(future: asyncio.Future[None]) -> None:
    if not future.done():
        future.set_result(None)
