"""Keeps the turns of a busy event loop short.

A request takes dozens of turns. If hundreds of tasks ran in each, it would time out although the server responds.
"""

import asyncio
from collections import deque


class Turnstile:
    """Lets a few tasks pass in each turn, in their order. An idle loop turns at once, so it then delays nobody."""

    def __init__(self, width: int) -> None:
        self._width = width
        self._passed = 0
        self._waiting: deque[asyncio.Future[None]] = deque()

    async def enter(self) -> None:
        if self._passed < self._width:
            self._count()
        else:
            self._waiting.append(asyncio.get_running_loop().create_future())
            await self._waiting[-1]

    def _count(self) -> None:
        if self._passed == 0:
            asyncio.get_running_loop().call_soon(self._turn)
        self._passed += 1

    def _turn(self) -> None:
        self._passed = 0
        while self._waiting and self._passed < self._width:
            waiter = self._waiting.popleft()
            if not waiter.cancelled():
                waiter.set_result(None)
                self._count()
