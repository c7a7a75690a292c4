"""Sends the appends and renewals of one turn of the event loop in one request.

A batch is only ever a first attempt. Whatever it leaves open, the entry's own task sends alone, with the usual retries.
"""

import asyncio
import contextvars
import math
import time
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import dataclass
from functools import partial

import httpx

from . import _batch as batch
from ._connection import Attempt, Backoff, Connection, Request, is_outage
from ._errors import invalid_argument
from ._logs import quiet
from ._pacer import Pacer, wake

DEFAULT_DELAY = 0.02
# A proxy may hold back all results until the last. So entries go alone after this time, which shows the slow streams.
_SLOW_SECONDS = 1.0
# How long slow streams then share requests only with each other.
_APART_SECONDS = 30.0
# How long all entries go alone after a batch has failed. The time doubles with each failure in a row.
_FIRST_PAUSE = 0.1
_MAX_PAUSE = 60.0


@dataclass(slots=True)
class _Entry:
    request: Request
    stream: str
    done: asyncio.Future[None]
    attempt: Attempt | None = None


class Sender:
    def __init__(self, connection: Connection, delay: float | None) -> None:
        if delay is not None and not (isinstance(delay, int | float) and 0 <= delay < math.inf):
            raise invalid_argument("invalid `batch_delay`: expected a number of seconds, or None")
        self._connection = connection
        self._pacer = Pacer(delay or 0)
        self._queue: list[_Entry] = []
        self._batches: set[asyncio.Task[None]] = set()
        self._slow_streams: set[str] = set()
        self._paused_until = math.inf if delay is None else -math.inf
        self._next_pause = _FIRST_PAUSE

    async def aclose(self) -> None:
        """Closes the connection too, before the entries of unfinished batches can go alone."""
        self._paused_until = math.inf
        for task in self._batches:
            task.cancel()
        await self._connection.aclose()
        if self._batches:
            await asyncio.wait(self._batches)

    def gather(self, stream: str, due: asyncio.Future[None]) -> None:
        """Completes `due` when a reply should take its waiting messages and send them."""
        if self._is_paused():
            wake(due)
        else:
            self._pacer.add(stream, due)

    async def send(self, request: Request, backoff: Backoff | None = None) -> httpx.Response:
        """Like `Connection.send`, for an append or a renewal."""
        if self._is_paused() or not batch.fits(request):
            return await self._send_alone(request, backoff)
        loop = asyncio.get_running_loop()
        if not self._queue:
            loop.call_soon(self._flush)
        entry = _Entry(request, batch.stream_of(request), loop.create_future())
        self._queue.append(entry)
        await entry.done
        if entry.attempt is None:
            return await self._send_alone(request, backoff)
        response = entry.attempt.response
        if response is batch.ACKNOWLEDGED or response.is_success:
            return response
        if response.status_code != 404:
            return await self._send_alone(request, backoff, entry.attempt)
        # A proxy that routes by path may have sent the batch to another cluster than this stream's.
        response = await self._send_alone(request, backoff)
        if response.is_success:
            self._pause(_MAX_PAUSE)
        return response

    async def _send_alone(
        self, request: Request, backoff: Backoff | None, first: Attempt | None = None
    ) -> httpx.Response:
        loop = asyncio.get_running_loop()
        timer = loop.call_later(_SLOW_SECONDS, self._keep_apart, batch.stream_of(request))
        try:
            return await self._connection.send(request, backoff, first)
        finally:
            timer.cancel()

    def _keep_apart(self, stream: str) -> None:
        if stream not in self._slow_streams:
            self._slow_streams.add(stream)
            asyncio.get_running_loop().call_later(_APART_SECONDS, self._slow_streams.discard, stream)

    def _flush(self) -> None:
        quick: dict[str, _Entry] = {}
        slow: dict[str, _Entry] = {}
        for entry in self._queue:
            group = slow if entry.stream in self._slow_streams else quick
            # The server would store the entries of one stream one after another, each with a flush of its own.
            if entry.stream in group or entry.done.cancelled():
                wake(entry.done)
            else:
                group[entry.stream] = entry
        self._queue.clear()
        for entries in _split(list(quick.values())):
            self._start(entries, min(_SLOW_SECONDS, self._connection.timeout))
        for entries in _split(list(slow.values())):
            self._start(entries, self._connection.timeout)

    def _start(self, entries: list[_Entry], timeout: float) -> None:
        token = self._connection.token
        # Only a caller's task may call the token function, which may need its context.
        if len(entries) == 1 or token is None or self._is_paused():
            for entry in entries:
                wake(entry.done)
            return
        # The hooks of a custom httpx client must not take the batch for a request of one of its callers.
        task = asyncio.create_task(self._run(entries, token, timeout), context=contextvars.Context())
        self._batches.add(task)
        task.add_done_callback(partial(self._finish, entries))

    async def _run(self, entries: list[_Entry], token: str, timeout: float) -> None:
        # If the cause of an error also affects single requests, they report it.
        with quiet(), suppress(Exception):
            async with asyncio.timeout(timeout):
                await self._exchange(entries, token)
        if any(entry.attempt is not None for entry in entries):
            self._next_pause = _FIRST_PAUSE
        elif not self._is_paused():
            self._pause(self._next_pause)
            self._next_pause = min(2 * self._next_pause, _MAX_PAUSE)

    async def _exchange(self, entries: list[_Entry], token: str) -> None:
        url = self._connection.url
        response = await self._connection.send_batch(url, token, batch.encode([entry.request for entry in entries]))
        try:
            if not batch.has_results(response):
                if response.status_code not in (401, 429) and not is_outage(response.status_code):
                    self._pause(_MAX_PAUSE)
                return
            rest = b""
            async for chunk in response.aiter_bytes():
                *lines, rest = (rest + chunk).split(b"\n")
                for line in lines:
                    index, result = batch.decode(line)
                    entries[index].attempt = Attempt(url, token, result)
                    wake(entries[index].done)
        finally:
            await self._connection.finish(response)

    def _finish(self, entries: list[_Entry], task: asyncio.Task[None]) -> None:
        """A callback, because a task that is cancelled before its start runs no `finally` block."""
        self._batches.discard(task)
        for entry in entries:
            wake(entry.done)

    def _is_paused(self) -> bool:
        return time.monotonic() < self._paused_until

    def _pause(self, seconds: float) -> None:
        self._paused_until = max(self._paused_until, time.monotonic() + seconds)


def _split(entries: list[_Entry]) -> Iterator[list[_Entry]]:
    """Keeps each batch within the server's limits."""
    part: list[_Entry] = []
    total = 0
    for entry in entries:
        size = batch.size(entry.request)
        if part and (len(part) == batch.MAX_ENTRIES or total + size > batch.MAX_BYTES):
            yield part
            part = []
            total = 0
        part.append(entry)
        total += size
    if part:
        yield part
