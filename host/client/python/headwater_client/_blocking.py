"""The blocking client. It has no logic of its own: each call waits for that of an `AsyncHeadwater`."""

import asyncio
import contextvars
import threading
import weakref
from collections.abc import AsyncIterator, Callable, Iterable, Iterator, Sequence
from concurrent.futures import FIRST_COMPLETED, Future, InvalidStateError, wait
from contextlib import contextmanager, suppress
from datetime import datetime
from functools import partial
from typing import Any, Literal, Self, TypeVar

import httpx

from ._background import Background, settle
from ._client import AsyncHeadwater
from ._errors import HeadwaterError, invalid_argument
from ._events import Batch
from ._logs import logger
from ._process import current_process
from ._protocol import stream_path
from ._reader import AsyncReader, Position
from ._relay import Relay, Source
from ._sender import DEFAULT_DELAY
from ._types import Ending, History, StreamInfo
from ._writer import Reply

T = TypeVar("T")


class Headwater:
    """A blocking client for JSON streams, with the arguments and methods of `AsyncHeadwater`.

    Threads can share it, and it can be created before a fork. Its requests run on an event loop in a background thread,
    so `http` must be an `httpx.AsyncClient` that nothing else uses, and `on_retry` must not block.
    """

    def __init__(
        self,
        url: str | Sequence[str],
        *,
        token: str | Callable[[], str] | None = None,
        public_url: str | None = None,
        timeout: float = 15,
        retry_for: float | None = None,
        on_retry: Callable[[HeadwaterError], object] | None = None,
        http: httpx.AsyncClient | None = None,
        batch_delay: float | None = DEFAULT_DELAY,
    ) -> None:
        self._new_client = partial(
            AsyncHeadwater,
            url,
            token=partial(asyncio.to_thread, token) if callable(token) else token,
            public_url=public_url,
            timeout=timeout,
            retry_for=retry_for,
            on_retry=on_retry,
            http=http,
            batch_delay=batch_delay,
        )
        # Reports invalid arguments now. The thread starts with the first call, so that a fork finds none.
        self._unused_client: AsyncHeadwater | None = self._new_client()
        self._running: Background | None = None
        self._lock = threading.Lock()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *exception: object) -> None:
        self.close()

    def close(self) -> None:
        """Cancels the calls in progress and ends the background thread. Writes close their streams as `failed`."""
        if self._running is not None:
            self._running.close()

    def write(
        self,
        name: str,
        source: Source,
        *,
        close_after: int | None = 30,
        ttl: int | None = None,
        expires_at: datetime | None = None,
    ) -> Ending:
        """Writes a reply as `AsyncHeadwater.write` does, and returns when it has ended.

        `source` is iterated in the calling thread, and a stop closes it at its next `yield`. To end a long wait sooner,
        pass a function: it gets an event that a stop sets, and returns the iterable.
        """
        return self._begin(name, source, close_after, ttl, expires_at)()

    def start_write(
        self,
        name: str,
        source: Source,
        *,
        close_after: int | None = 30,
        ttl: int | None = None,
        expires_at: datetime | None = None,
    ) -> Future[Ending]:
        """Like `write`, but returns once the stream exists, and continues in a new thread. Errors are also logged."""
        finish = partial(contextvars.copy_context().run, self._begin(name, source, close_after, ttl, expires_at))
        ending: Future[Ending] = Future()
        ending.set_running_or_notify_cancel()
        ending.add_done_callback(partial(_log_failure, name))
        threading.Thread(target=settle, args=(ending, finish), name=f"write {name}", daemon=False).start()
        return ending

    def read(self, name: str, *, offset: str = "-1", wait_for: float = 5) -> "Reader":
        """Follows a stream until its close. A stream that does not exist yet is awaited for `wait_for`."""
        return Reader(self, self._background().client.read(name, offset=offset, wait_for=wait_for))

    def stop(self, name: str) -> Ending:
        """Closes a stream as `stopped`, which aborts its writer's source. If it has already ended, returns how."""
        background = self._background()
        return background.run(background.client.stop(name))

    def create(
        self, name: str, *, close_after: int | None = None, ttl: int | None = None, expires_at: datetime | None = None
    ) -> None:
        """Creates a JSON stream, unless it is open and has these settings."""
        background = self._background()
        background.run(background.client.create(name, close_after=close_after, ttl=ttl, expires_at=expires_at))

    def append(self, name: str, message: object) -> None:
        """Stores one message exactly once. The calls of several threads are stored in the order of their arrival."""
        background = self._background()
        background.run(background.client.append(name, message))

    def delete(self, name: str) -> None:
        """Deletes a stream, unless it is already gone. A retry never deletes a later stream of the same name."""
        background = self._background()
        background.run(background.client.delete(name))

    def list(self, prefix: str, *, order: Literal["asc", "desc"] = "asc") -> Iterator[StreamInfo]:
        """Yields the streams whose names begin with `prefix`, in the order of their names."""
        background = self._background()
        pages = background.client._pages(prefix, order)
        while (page := background.run(_next(pages))) is not None:
            yield from page

    def history(self, name: str, *, tail: int | None = None, before: str | None = None) -> History:
        """Returns all stored messages, or the last `tail` of them, optionally before a page's `start`."""
        background = self._background()
        return background.run(background.client.history(name, tail=tail, before=before))

    def sign_url(self, name: str, *, expires_in: int = 300) -> str:
        """Returns a URL that reads one stream without a token. If the server needs none, that is the plain URL."""
        background = self._background()
        return background.run(background.client.sign_url(name, expires_in=expires_in))

    def _background(self) -> Background:
        with self._lock:
            if self._running is None or self._running.process != current_process():
                self._running = Background(self._unused_client or self._new_client())
                self._unused_client = None
                # Also runs when the interpreter exits.
                weakref.finalize(self, self._running.close)
            return self._running

    def _begin(
        self, name: str, source: Source, close_after: int | None, ttl: int | None, expires_at: datetime | None
    ) -> Callable[[], Ending]:
        """Waits for the create, and returns the function that does the rest of the write."""
        if not isinstance(source, Iterable) and not callable(source):
            raise invalid_argument("invalid source: expected an iterable; for an async one, use `AsyncHeadwater`")
        background = self._background()
        write = _Write(background, Relay(f"write {stream_path(name)}", source))
        write.begin(partial(background.client.write, name, close_after=close_after, ttl=ttl, expires_at=expires_at))
        return write.finish


class _Write:
    """One write, whose source runs in a caller's thread."""

    def __init__(self, background: Background, relay: Relay) -> None:
        self._background = background
        self._relay = relay
        self._reply: Reply | None = None

    def begin(self, start: Callable[[AsyncIterator[object]], Reply]) -> None:
        async def create() -> None:
            self._reply = start(self._relay.messages())
            await self._reply.created

        with self._cancelled_on_error():
            self._background.run(create())

    def finish(self) -> Ending:
        with self._cancelled_on_error():
            ending = self._background.submit(self._wait())
            ending.add_done_callback(lambda _: self._relay.end())
            error = self._relay.feed()
            result = ending.result()
        # A stop came before the error had reached the write.
        if error is not None:
            raise error
        return result

    @contextmanager
    def _cancelled_on_error(self) -> Iterator[None]:
        """Waits for the close, because the process may exit next, as after Ctrl-C or a worker's time limit."""
        try:
            yield
        except BaseException:
            with suppress(Exception):
                self._background.run(self._cancel())
            raise

    async def _wait(self) -> Ending:
        assert self._reply is not None
        return await self._reply

    async def _cancel(self) -> None:
        if self._reply is not None:
            self._reply.cancel()
            await self._reply


class Reader(Position):
    """The messages of a stream, until its close. Iterating again continues from `offset`."""

    def __init__(self, client: Headwater, reader: AsyncReader) -> None:
        super().__init__(reader.offset)
        self._client = client
        self._reader = reader
        self._cancelled: Future[Any] = Future()
        # Checked after each message. Asking the future takes a lock, which costs as much as decoding a message.
        self._is_cancelled = False

    def __iter__(self) -> Iterator[Any]:
        background = self._client._background()
        # When it is dropped, the event loop closes it and its connection.
        batches = self._reader._follow(self.offset, lambda batch: [batch])
        while (batch := self._next_batch(background, batches)) is not None:
            for message in self._deliver(batch):
                yield message
                if self._is_cancelled:
                    return

    def cancel(self) -> None:
        """Ends the iteration for good, from any thread. `reason` stays `None`."""
        self._is_cancelled = True
        with suppress(InvalidStateError):
            self._cancelled.set_result(None)

    def _next_batch(self, background: Background, batches: AsyncIterator[Batch]) -> Batch | None:
        batch = background.submit(_next(batches))
        try:
            wait([batch, self._cancelled], return_when=FIRST_COMPLETED)
            return None if self._is_cancelled else batch.result()
        finally:
            batch.cancel()


async def _next(iterator: AsyncIterator[T]) -> T | None:
    return await anext(iterator, None)


def _log_failure(name: str, ending: Future[Ending]) -> None:
    """Unlike a task of asyncio, a future is silent about an error that nobody asks for."""
    if ending.exception() is not None:
        logger.error("the reply %r failed", name, exc_info=ending.exception())
