"""Sends the appends and renewals of one turn of the event loop in one request.

A batch is only ever a first attempt. Whatever it leaves open, the entry's own task sends alone, with the usual retries.
"""

import asyncio
import contextvars
import math
import time
from collections import defaultdict
from collections.abc import Iterator
from dataclasses import dataclass
from functools import partial
from typing import Literal

import httpx

from . import _batch as batch
from ._connection import Attempt, Backoff, Connection, Request
from ._direct import NETWORK_ERRORS
from ._errors import HeadwaterError, bad_response, invalid_argument
from ._logs import quiet, warn
from ._pacer import Pacer, wake
from ._timeouts import time_limit

DEFAULT_DELAY = 0.02
# A proxy may hold back all results until the last. So entries go alone after this time, which shows the slow streams.
_SLOW_SECONDS = 0.5
# How often all streams return to the normal lane.
_APART_SECONDS = 60.0
# How long all entries go alone after a batch has failed. The time quadruples with each failure in a row.
_FIRST_PAUSE = 0.25
_MAX_PAUSE = 60.0

# Streams in the lane `slow` share batches only with each other, and those in `alone` with none.
_Lane = Literal["normal", "slow", "alone"]


@dataclass(slots=True)
class _Entry:
    request: Request
    stream: str
    done: asyncio.Future[None]
    attempt: Attempt | None = None
    is_in_doubt: bool = False
    """Whether its batch was sent and not refused."""


@dataclass(slots=True)
class _Failure:
    """Why a batch has ended early."""

    cause: Exception
    kind: Literal["slow", "temporary", "no route", "unexpected"]


class _Pauses:
    """Turns batches off after a failure, and logs each cause once, unless it is an outage or an older server."""

    def __init__(self, is_off: bool) -> None:
        self.until = math.inf if is_off else -math.inf
        self._next = _FIRST_PAUSE
        self._has_failed = False
        self._works_alone = False
        self._logged: set[str] = set()

    @property
    def is_paused(self) -> bool:
        return time.monotonic() < self.until

    def record_results(self) -> None:
        self._next = _FIRST_PAUSE
        self._has_failed = False
        self._works_alone = False

    def record_single(self) -> None:
        self._works_alone = self._has_failed

    def record_failure(self, failure: _Failure) -> None:
        # Concurrent batches fail together, and must count only once.
        if self.is_paused:
            return
        seconds = self._next if failure.kind in ("slow", "temporary") else _MAX_PAUSE
        self.until = time.monotonic() + seconds
        self._next = min(4 * seconds, _MAX_PAUSE)
        self._has_failed = True
        # In an outage, single requests fail too. A busy server may be slow a few times.
        persists = failure.kind == "temporary" or (failure.kind == "slow" and seconds == _MAX_PAUSE)
        if failure.kind == "unexpected" or (persists and self._works_alone):
            self._log(failure.cause)

    def _log(self, cause: Exception) -> None:
        key = cause.code if isinstance(cause, HeadwaterError) else type(cause).__name__
        if key not in self._logged:
            self._logged.add(key)
            warn("batches fail, so appends go alone and take more CPU time (`batch_delay=None` stops trying)", cause)


class Sender:
    def __init__(self, connection: Connection, delay: float | None) -> None:
        if delay is not None and not (isinstance(delay, int | float) and 0 <= delay < math.inf):
            raise invalid_argument("invalid `batch_delay`: expected a number of seconds, or None")
        self._connection = connection
        self._pacer = Pacer(delay or 0)
        self._pauses = _Pauses(is_off=delay is None)
        self._queue: list[_Entry] = []
        self._batches: set[asyncio.Task[None]] = set()
        # The streams that are not in the normal lane.
        self._lanes: dict[str, _Lane] = {}
        self._lanes_expire = -math.inf

    async def aclose(self) -> None:
        """Closes the connection too, before the entries of unfinished batches can go alone."""
        self._pauses.until = math.inf
        for task in self._batches:
            task.cancel()
        await self._connection.aclose()
        if self._batches:
            await asyncio.wait(self._batches)

    def gather(self, stream: str, due: asyncio.Future[None]) -> None:
        """Completes `due` when a reply should take its waiting messages and send them."""
        if self._pauses.is_paused:
            wake(due)
        else:
            self._pacer.add(stream, due)

    async def send(self, request: Request, backoff: Backoff | None = None) -> httpx.Response:
        """Like `Connection.send`, for an append or a renewal."""
        stream = batch.stream_of(request)
        if self._pauses.is_paused or not batch.fits(request):
            return await self._send_alone(stream, request, backoff)

        loop = asyncio.get_running_loop()
        if not self._queue:
            loop.call_soon(self._flush)
        entry = _Entry(request, stream, loop.create_future())
        self._queue.append(entry)
        await entry.done
        if entry.attempt is None:
            request.has_unknown_outcome |= entry.is_in_doubt
            return await self._send_alone(stream, request, backoff)

        response = entry.attempt.response
        if response is batch.ACKNOWLEDGED or response.is_success:
            self._lanes.pop(stream, None)
            return response
        if response.status_code not in (403, 404):
            return await self._connection.send(request, backoff, entry.attempt)
        # A proxy or a custom httpx client may choose the cluster or the credential by the stream.
        response = await self._connection.send(request, backoff)
        if response.is_success:
            self._lanes[stream] = "alone"
        return response

    async def _send_alone(self, stream: str, request: Request, backoff: Backoff | None) -> httpx.Response:
        started = time.monotonic()
        response = await self._connection.send(request, backoff)
        if response.is_success:
            self._pauses.record_single()
        if self._lanes.get(stream) == "slow" and time.monotonic() - started < _SLOW_SECONDS:
            del self._lanes[stream]
        return response

    def _flush(self) -> None:
        if time.monotonic() > self._lanes_expire:
            self._lanes.clear()
            self._lanes_expire = time.monotonic() + _APART_SECONDS

        groups: defaultdict[_Lane, dict[str, _Entry]] = defaultdict(dict)
        for entry in self._queue:
            lane = self._lanes.get(entry.stream, "normal")
            # The server would store the entries of one stream one after another, each with a flush of its own.
            if lane == "alone" or entry.stream in groups[lane] or entry.done.cancelled():
                wake(entry.done)
            else:
                groups[lane][entry.stream] = entry
        self._queue.clear()

        for lane, group in groups.items():
            for entries in _split(list(group.values())):
                self._start(entries, lane)

    def _start(self, entries: list[_Entry], lane: _Lane) -> None:
        token = self._connection.token
        # Only a caller's task may call the token function, which may need its context.
        if len(entries) == 1 or token is None or self._pauses.is_paused:
            for entry in entries:
                wake(entry.done)
            return
        # The hooks of a custom httpx client must not take the batch for a request of one of its callers.
        task = asyncio.create_task(self._run(entries, token, lane), context=contextvars.Context())
        self._batches.add(task)
        task.add_done_callback(partial(self._finish, entries))

    async def _run(self, entries: list[_Entry], token: str, lane: _Lane) -> None:
        seconds = min(_SLOW_SECONDS, self._connection.timeout)
        try:
            with quiet():
                async with time_limit(seconds):
                    failure = await self._exchange(entries, token)
        except TimeoutError:
            failure = _Failure(TimeoutError(f"no result within {seconds} s"), "slow")
            for entry in entries:
                if entry.attempt is None:
                    self._lanes[entry.stream] = "slow"
        except NETWORK_ERRORS as error:
            failure = _Failure(error, "temporary")
        except Exception as error:  # noqa: BLE001
            failure = _Failure(error, "unexpected")

        if any(entry.attempt is not None for entry in entries):
            self._pauses.record_results()
        elif failure is not None and lane == "normal":
            self._pauses.record_failure(failure)

    async def _exchange(self, entries: list[_Entry], token: str) -> _Failure | None:
        url = self._connection.url
        for entry in entries:
            entry.is_in_doubt = True
        response = await self._connection.send_batch(url, token, batch.encode([entry.request for entry in entries]))
        try:
            if not batch.has_results(response):
                await response.aread()
                for entry in entries:
                    entry.is_in_doubt = response.is_success or self._connection.leaves_outcome_unknown(response)
                return self._failure_of(response)
            rest = b""
            async for chunk in response.aiter_bytes():
                *lines, rest = (rest + chunk).split(b"\n")
                for line in lines:
                    index, result = batch.decode(line)
                    entries[index].attempt = Attempt(url, token, result)
                    wake(entries[index].done)
        finally:
            await self._connection.finish(response)
        if all(entry.attempt is None for entry in entries):
            raise bad_response(batch.ACTION, response)
        return None

    def _failure_of(self, response: httpx.Response) -> _Failure:
        if response.is_success:
            return _Failure(bad_response(batch.ACTION, response), "unexpected")
        error = self._connection.error_of(batch.ACTION, response)
        status = response.status_code
        is_down = self._connection.leaves_outcome_unknown(response)
        if is_down or status in (401, 429) or error.code == "invalid-batch":
            return _Failure(error, "temporary")
        return _Failure(error, "no route" if status == 404 else "unexpected")

    def _finish(self, entries: list[_Entry], task: asyncio.Task[None]) -> None:
        """A callback, because a task that is cancelled before its start runs no `finally` block."""
        self._batches.discard(task)
        for entry in entries:
            wake(entry.done)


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
