"""Follows a stream over server-sent events, and resumes after a break without a gap or a duplicate."""

import asyncio
import time
from collections.abc import AsyncIterator, Callable, Iterable, Iterator
from contextlib import suppress
from typing import Any, TypeVar

import httpx

from ._connection import Connection, Request
from ._errors import HeadwaterError, invalid_argument
from ._events import Batch, EventParser
from ._timeouts import time_limit
from ._types import Reason

T = TypeVar("T")

_RECONNECT_INTERVAL = 0.25
# A server ends its response right after the close. Waiting longer for that would cost more than a new connection.
_END_SECONDS = 0.05


class Position:
    """What the asynchronous and the blocking reader know of their progress."""

    reason: Reason | None
    """How the stream ended, once the iteration has reached its close."""

    def __init__(self, offset: str) -> None:
        self.offset = offset
        self.reason = None

    @property
    def offset(self) -> str:
        """The position after the last message that was yielded. Save it, and pass it to `read` to resume."""
        start, skipped = self._position
        return f"{start},{skipped}" if skipped else start

    @offset.setter
    def offset(self, position: str) -> None:
        self._position = _parse_offset(position)

    def _deliver(self, batch: Batch) -> Iterator[Any]:
        start, skipped = self._position
        total = len(batch.messages)
        for count, message in enumerate(batch.messages[skipped:], skipped + 1):
            self._position = (start, count) if count < total else (batch.offset, 0)
            yield message
        # After a resume, the server may cut its batches elsewhere.
        self._position = (batch.offset, max(0, skipped - total))
        self.reason = batch.reason


class AsyncReader(Position):
    """The messages of a stream, until its close. Iterating again continues from `offset`."""

    def __init__(
        self, connection: Connection, path: str, offset: str, wait_for: float, is_creating: Callable[[str], bool]
    ) -> None:
        super().__init__(offset)
        self._connection = connection
        self._path = path
        self._wait_for = wait_for
        self._is_creating = is_creating

    def __aiter__(self) -> AsyncIterator[Any]:
        # A generator around this one would close it a second time when the event loop ends, which is an error.
        return self._follow(self.offset, self._deliver)

    def _follow(self, position: str, unpack: Callable[[Batch], Iterable[T]]) -> AsyncIterator[T]:
        return _follow(self._connection, self._path, position, self._wait_for, self._is_creating, unpack)


async def _follow(
    connection: Connection,
    path: str,
    position: str,
    wait_for: float,
    is_creating: Callable[[str], bool],
    unpack: Callable[[Batch], Iterable[T]],
) -> AsyncIterator[T]:
    offset, _ = _parse_offset(position)
    query = {"offset": offset, "live": "sse"}
    # Any other offset proves that the stream has existed.
    is_awaited = wait_for > 0 and position in ("-1", "now")
    deadline = time.monotonic() + wait_for
    backoff = connection.backoff()
    next_connection = 0.0
    while True:
        await asyncio.sleep(max(0, next_connection - time.monotonic()))
        next_connection = time.monotonic() + _RECONNECT_INTERVAL
        # With `Accept: text/event-stream`, a node would hide a 429 or 503 behind an empty 200, for EventSource's sake.
        request = Request(f"read {path}", "GET", path, query=query, is_live=True)
        # A busy client may be late both with its own create and with this response.
        may_be_missing = is_awaited and (time.monotonic() < deadline or is_creating(path))
        try:
            response = await connection.send(request, backoff)
        except HeadwaterError as error:
            if error.code == "not-found" and may_be_missing:
                continue
            raise
        is_awaited = False
        batch = None
        failure = None
        try:
            parser = EventParser(request.action, response)
            chunks = response.aiter_bytes()
            async for chunk in chunks:
                await connection.reads.enter()
                for batch in parser.feed(chunk):
                    for item in unpack(batch):
                        yield item
                    if batch.reason is not None:
                        await _read_end(chunks)
                        return
            if batch is None:
                raise httpx.ReadError("the response ended before its first control event")
        except (httpx.RequestError, OSError) as cause:
            failure = connection.broken(request, connection.node_of(response), cause)
        finally:
            await connection.finish(response)

        if batch is not None:
            query = {"offset": batch.offset, "live": "sse"}
            if batch.cursor is not None:
                query["cursor"] = batch.cursor
            backoff = connection.backoff(is_under_way=True)
        if failure is not None:
            await backoff.wait(failure)


async def _read_end(chunks: AsyncIterator[bytes]) -> None:
    """httpx reuses a connection only after the end of its response. The read is complete even if that never comes."""
    with suppress(httpx.RequestError, OSError):
        async with time_limit(_END_SECONDS):
            await anext(chunks, None)


def _parse_offset(position: str) -> tuple[str, int]:
    """The server has no offsets within a batch, so a position there is `OFFSET,MESSAGES_TO_SKIP`."""
    if isinstance(position, str):
        offset, comma, skipped = position.partition(",")
        if offset and (not comma or skipped.isdecimal()):
            return offset, int(skipped or 0)
    raise invalid_argument(f'invalid offset {position!r}: expected "-1", "now" or the `offset` of a reader')
