"""Writes one reply: creates its stream, stores each message of a source exactly once, and closes it."""

import asyncio
import time
from collections import deque
from collections.abc import AsyncIterable, Awaitable, Callable, Generator
from contextlib import suppress
from typing import Any

import httpx

from . import _protocol as protocol
from ._appends import Appends
from ._batch import ACKNOWLEDGED, MAX_BODY_BYTES
from ._connection import Backoff, Connection, Request
from ._errors import HeadwaterError, bad_response, problem, refusal
from ._logs import logger
from ._pacer import wake
from ._renewals import Renewals
from ._sender import Sender
from ._timeouts import time_limit
from ._types import Ending, Reason

_PAUSE_INTERVAL = 0.005
_RENEW_INTERVAL = 1.0
# How long a write that has failed or is cancelled tries to close its stream. After that, the server's timer does.
_CLOSE_SECONDS = 5.0
# How long a write waits for the `finally` blocks of an aborted source.
_CLEANUP_SECONDS = 1.0
# After these, the name may belong to another reply.
_STREAM_IS_LOST = ("already-written", "deleted", "not-found", "producer-gap")


class Outbox:
    """Iterates a source in a task of its own, and holds the messages that wait for a request."""

    def __init__(self, action: str, source: AsyncIterable[object], on_change: Callable[["Outbox"], None]) -> None:
        self.messages: deque[bytes] = deque()
        self.outcome: Reason | None = None
        """Set when no more messages will come."""
        self.error: Exception | None = None
        self._on_change = on_change
        self._action = action
        self._bytes = 0
        self._has_room = asyncio.Event()
        self.task = asyncio.create_task(self._run(source))

    @property
    def is_urgent(self) -> bool:
        """Whether the next request closes the stream, or is too large to share."""
        return self.outcome is not None or self._bytes > MAX_BODY_BYTES

    def take(self) -> list[bytes]:
        """Returns the next batch. A large message goes alone, so that its refusal loses no other."""
        batch: list[bytes] = []
        size = 0
        while self.messages and (not batch or size + len(self.messages[0]) <= protocol.REQUEST_BYTES):
            size += len(self.messages[0])
            batch.append(self.messages.popleft())
        self._bytes -= size
        self._has_room.set()
        return batch

    def abort(self) -> None:
        if self.outcome is None:
            self._end("failed")
            self.task.cancel()

    def _end(self, outcome: Reason, error: Exception | None = None) -> None:
        if self.outcome is None:
            self.outcome = outcome
            self.error = error
            self._on_change(self)
        elif error is not None:
            log_late_error(error)

    async def _run(self, source: AsyncIterable[object]) -> None:
        try:
            await self._gather(source)
        except asyncio.CancelledError:
            if self.outcome is None:
                self._end("failed", RuntimeError(f"cannot {self._action}: the source was cancelled"))
            raise
        except Exception as error:  # noqa: BLE001
            self._end("failed", error)
        else:
            self._end("completed")

    async def _gather(self, source: AsyncIterable[object]) -> None:
        iterator = aiter(source)
        last_turn: float | None = None
        try:
            async for message in iterator:
                # The source has ignored its cancellation.
                if self.outcome is not None:
                    return
                self.messages.append(protocol.encode(self._action, message))
                self._bytes += len(self.messages[-1])
                self._on_change(self)
                if last_turn is not None and len(self.messages) == 1:
                    # The writer has taken the earlier messages, so the event loop has turned.
                    last_turn = time.monotonic()
                elif last_turn is None or time.monotonic() - last_turn > _PAUSE_INTERVAL:
                    # A source that never awaits would keep its messages from being sent. A pause after every message
                    # would instead keep a source from catching up while the event loop is busy.
                    await asyncio.sleep(0)
                    last_turn = time.monotonic()
                while self._bytes >= protocol.REQUEST_BYTES:
                    self._has_room.clear()
                    await self._has_room.wait()
        finally:
            if hasattr(iterator, "aclose"):
                await iterator.aclose()


class Writer:
    def __init__(self, connection: Connection, sender: Sender, path: str, close_after: int | None) -> None:
        self.created = asyncio.Event()
        self._connection = connection
        self._sender = sender
        self._path = path
        self._action = f"write {path}"
        interval = min(_RENEW_INTERVAL, close_after / 3) if close_after else _RENEW_INTERVAL
        self._renewals = Renewals(interval, self._renew)
        # Drawn for the first request, so that earlier copies of the process are different writers.
        self._producer: str | None = None
        self._sequence = 0
        # The condition of every request, so that none reaches a later stream of the same name.
        self._tag: str | None = None
        # Kept until it is acknowledged, because a sequence number must never stand for other bytes.
        self._in_flight: Request | None = None
        self._can_renew = True
        # Completes when it is time for the next append.
        self._due: asyncio.Future[None] | None = None

    def is_creating(self, path: str) -> bool:
        return path == self._path and not self.created.is_set()

    async def run(self, appends: Appends, settings: dict[str, str], source: AsyncIterable[object]) -> Ending:
        await appends.earlier(self._path)
        try:
            is_open = await self._create(settings)
        except asyncio.CancelledError:
            await _clean_up(lambda: self._create_and_fail(settings))
            raise
        self.created.set()
        if not is_open:
            return Ending(reason="stopped")
        outbox = Outbox(self._action, source, self._schedule)
        try:
            reason = await self._send_all(outbox)
        except asyncio.CancelledError:
            outbox.abort()
            if outbox.error is not None:
                log_late_error(outbox.error)
            await _clean_up(lambda: self._send_rest(outbox))
            raise
        except Exception as error:
            outbox.abort()
            if not _is_lost(error):
                await _clean_up(self._fail)
            if outbox.error is None:
                raise
            outbox.error.add_note(f"In addition: {error}")
        finally:
            outbox.abort()
            await asyncio.wait([outbox.task], timeout=_CLEANUP_SECONDS)
        if outbox.error is not None:
            raise outbox.error
        return Ending(reason=reason)

    async def _create(self, settings: dict[str, str]) -> bool:
        """Returns false if the reply was stopped before it began."""
        try:
            self._tag = await create(self._connection, self._path, settings)
        except HeadwaterError as error:
            if error.code not in ("config-mismatch", "http-409"):
                raise
            reason = protocol.close_reason(await self._connection.send(Request(self._action, "HEAD", self._path)))
            if reason is None:
                raise
            if reason != "stopped":
                raise self._already_written() from error
            return False
        return True

    async def _send_all(self, outbox: Outbox) -> Reason:
        """Sends batches until the stream is closed, by the last of them or by someone else."""
        while True:
            if self._in_flight is None:
                reason = await self._wait_for(outbox)
                if reason is not None:
                    return reason
                messages = outbox.take()
                self._in_flight = self._append(messages, None if outbox.messages else outbox.outcome)
            reason = await self._send(self._in_flight)
            if reason is not None:
                return reason
            self._in_flight = None
            self._sequence += 1

    def _append(self, messages: list[bytes], closes_as: Reason | None) -> Request:
        if self._producer is None:
            self._producer = protocol.new_producer_id()
        headers = protocol.producer_headers(self._producer, 0, self._sequence) | protocol.tag_condition(self._tag)
        if self._sequence == 0:
            # The server accepts this value once, so two writes to one name cannot interleave.
            headers["Stream-Seq"] = "0"
        if closes_as is not None:
            headers |= protocol.close_headers(closes_as)
        body = protocol.batch_body(messages) if messages else b""
        return Request(self._action, "POST", self._path, headers, body=body, accepts=_says_closed)

    async def _send(self, request: Request) -> Reason | None:
        try:
            response = await self._sender.send(request, self._connection.backoff(is_under_way=True))
        except HeadwaterError as error:
            if self._sequence == 0 and error.code in ("seq-conflict", "http-409"):
                raise self._already_written() from error
            raise
        if response is ACKNOWLEDGED and "Stream-Closed" not in request.headers:
            return None
        if response.is_success:
            protocol.check_appended(self._action, response)
            if protocol.is_behind(self._sequence, response):
                raise self._already_written()
            if "Stream-Closed" in request.headers:
                if "Stream-Closed" not in response.headers:
                    raise bad_response(self._action, response)
                return protocol.close_reason(response)
        # Without a recorded reason, a close by another is a stop only if it keeps messages out.
        return protocol.close_reason(response, default="stopped" if request.body else "completed")

    async def _wait_for(self, outbox: Outbox) -> Reason | None:
        """Waits until it is time to send, and renews the stream. Returns a reason if it is closed meanwhile."""
        if self._is_urgent(outbox):
            return None
        self._due = asyncio.get_running_loop().create_future()
        self._schedule(outbox)
        return await self._renewals.run_until(self._due)

    def _schedule(self, outbox: Outbox) -> None:
        if self._due is None or self._due.done():
            return
        if self._is_urgent(outbox):
            wake(self._due)
        elif outbox.messages:
            self._sender.gather(self._path, self._due)

    def _is_urgent(self, outbox: Outbox) -> bool:
        """A first message waits for no other reply."""
        return outbox.is_urgent or (self._sequence == 0 and bool(outbox.messages))

    async def _renew(self) -> Reason | None:
        return protocol.close_reason(await self._send_renewal(), default="stopped")

    async def _send_renewal(self) -> httpx.Response:
        backoff = self._connection.backoff(is_under_way=True)
        if self._can_renew:
            path = self._path + protocol.RENEW
            request = Request(self._action, "POST", path, protocol.tag_condition(self._tag), accepts=_is_final_refusal)
            response = await self._sender.send(request, backoff)
            if response.is_success or _says_closed(response):
                return response
            # After a proxy's 404, HEAD waits for the server if that is restarting, and renewals then go on.
            if not self._connection.is_proxys_404(response):
                if problem(response).get("code") in ("not-found", "deleted"):
                    raise refusal(self._action, response)
                self._can_renew = False

        response = await self._connection.send(Request(self._action, "HEAD", self._path), backoff)
        if self._tag is not None and response.headers.get(protocol.STREAM_TAG, self._tag) != self._tag:
            raise HeadwaterError(f"cannot {self._action}: the stream was deleted, and another has its name", "deleted")
        return response

    async def _send_rest(self, outbox: Outbox) -> None:
        try:
            await self._send_all(outbox)
        except HeadwaterError as error:
            if not _is_lost(error):
                await self._fail()

    async def _create_and_fail(self, settings: dict[str, str]) -> None:
        """An interrupted create may still arrive, so only a stream that exists is certain to stay closed."""
        response = await self._connection.send(Request(self._action, "PUT", self._path, settings), Backoff(0, None))
        self._tag = response.headers.get(protocol.STREAM_TAG)
        await self._fail()

    async def _fail(self) -> None:
        """If the failed batch was stored after all, this counts as its duplicate, and the timer closes the stream."""
        await self._connection.send(self._append([], "failed"), Backoff(0, None))

    def _already_written(self) -> HeadwaterError:
        cause = "the stream has another reply; use a new name for each reply"
        return HeadwaterError(f"cannot {self._action}: {cause}", "already-written", 409)


class Reply:
    """A write in progress. Await it for its `Ending`. If nobody does, asyncio logs its error."""

    def __init__(self, task: asyncio.Task[Ending], created: asyncio.Event) -> None:
        self._task = task
        self._created = created

    def __await__(self) -> Generator[Any, None, Ending]:
        return self._task.__await__()

    @property
    def created(self) -> Awaitable[None]:
        """Completes when the stream exists, or raises the error of the create."""
        return self._wait_for_create()

    def cancel(self) -> None:
        """Aborts the source and closes the stream as `failed`, as does cancelling a task that awaits the reply."""
        self._task.cancel()

    async def _wait_for_create(self) -> None:
        created = asyncio.create_task(self._created.wait())
        try:
            await asyncio.wait([created, self._task], return_when=asyncio.FIRST_COMPLETED)
        finally:
            created.cancel()
        if not self._created.is_set():
            self._task.result()


async def create(connection: Connection, path: str, settings: dict[str, str]) -> str | None:
    """Returns the stream's tag, if the server has such tags.

    Also succeeds if the stream exists, because a retry cannot tell whether its first attempt created it.
    """
    request = Request(f"create {path}", "PUT", path, settings)
    response = await connection.send(request)
    if protocol.NEXT_OFFSET not in response.headers:
        raise bad_response(request.action, response)
    tag: str | None = response.headers.get(protocol.STREAM_TAG)
    return tag


async def _clean_up(step: Callable[[], Awaitable[None]]) -> None:
    """Runs a repeatable step for a limited time, and raises a cancellation only afterwards.

    A scope of anyio cancels its tasks at every turn of the event loop, and the end of a loop cancels all tasks.
    """
    deadline = asyncio.get_running_loop().time() + _CLOSE_SECONDS

    async def attempt() -> None:
        # The caller has an error of its own to raise, and the server's timer closes the stream.
        with suppress(Exception):
            async with time_limit(deadline - asyncio.get_running_loop().time()):
                await step()

    cancellation = None
    task = asyncio.create_task(attempt())
    while not task.done():
        try:
            await asyncio.wait([task])
        except asyncio.CancelledError as error:
            cancellation = error
        if task.cancelled() and asyncio.get_running_loop().time() < deadline:
            task = asyncio.create_task(attempt())
    if cancellation is not None:
        raise cancellation


def _is_lost(error: Exception) -> bool:
    return isinstance(error, HeadwaterError) and error.code in _STREAM_IS_LOST


def log_late_error(error: Exception) -> None:
    logger.warning("the source of an aborted reply failed", exc_info=error)


def _says_closed(response: httpx.Response) -> bool:
    return response.status_code == 409 and "Stream-Closed" in response.headers


def _is_final_refusal(response: httpx.Response) -> bool:
    status = response.status_code
    return status == 501 or (response.is_client_error and status not in (401, 408, 429))
