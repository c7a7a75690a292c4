"""Renews a reply's stream while its writer waits, which is also how a quiet writer learns of a stop."""

import asyncio
from collections.abc import Callable, Coroutine
from typing import Any

from ._pacer import wake
from ._types import Reason


class Renewals:
    """Most waits are short, so one timer serves many of them, and only a renewal has a task."""

    def __init__(self, interval: float, renew: Callable[[], Coroutine[Any, Any, Reason | None]]) -> None:
        self._loop = asyncio.get_running_loop()
        self._interval = interval
        self._renew = renew
        self._due: asyncio.Future[None] | None = None
        self._time = 0.0
        self._has_timer = False
        self._task: asyncio.Task[Reason | None] | None = None

    async def run_until(self, due: asyncio.Future[None]) -> Reason | None:
        """Returns early, with the reason, if a renewal finds the stream closed."""
        self._due = due
        self._postpone()
        try:
            await due
            return self._task.result() if self._task is not None and self._task.done() else None
        finally:
            self._due = None
            if self._task is not None:
                self._task.cancel()
                self._task = None

    def _postpone(self) -> None:
        # The time is rounded down, so that quiet replies share requests.
        step = self._interval / 4
        self._time = (self._loop.time() + self._interval) // step * step
        if not self._has_timer:
            self._set_timer()

    def _set_timer(self) -> None:
        self._has_timer = True
        self._loop.call_at(self._time, self._on_timer, self._time)

    def _on_timer(self, time: float) -> None:
        self._has_timer = False
        if self._due is None:
            return
        if time < self._time:
            self._set_timer()
        else:
            self._task = self._loop.create_task(self._renew())
            self._task.add_done_callback(self._on_renewal)

    def _on_renewal(self, task: asyncio.Task[Reason | None]) -> None:
        is_open = not task.cancelled() and task.exception() is None and task.result() is None
        if task is not self._task or self._due is None:
            return
        if is_open:
            self._postpone()
        else:
            wake(self._due)
