"""Turns a blocking source, which a caller's thread iterates, into an asynchronous one."""

import asyncio
import threading
from collections import deque
from collections.abc import AsyncIterator, Callable, Generator, Iterable
from contextlib import closing, suppress

from ._protocol import Encoded, encode
from ._writer import log_late_error

Source = Iterable[object] | Callable[[threading.Event], Iterable[object]]

# The threads synchronize once for each step of this size, because that takes longer than encoding a message.
_STEP_BYTES = 16 << 10
# Without a lead, the source would wait for the event loop after every step.
_LEAD_STEPS = 2


class _Steps:
    """Divides messages into steps. Each thread has its own, and both see the same messages."""

    def __init__(self) -> None:
        self._bytes = 0

    def add(self, message: bytes) -> bool:
        """Returns whether the message ends a step."""
        self._bytes += len(message)
        if self._bytes < _STEP_BYTES:
            return False
        self._bytes = 0
        return True


class Relay:
    def __init__(self, action: str, source: Source) -> None:
        self._action = action
        self._source = source
        self._has_ended = threading.Event()
        # Counts steps. Closed until the write asks for its first message.
        self._room = threading.Semaphore(0)
        self._queue: deque[Encoded | Exception | None] = deque()
        self._arrived = asyncio.Event()
        self._needs_wake = False

    async def messages(self) -> AsyncIterator[Encoded]:
        """Runs on the event loop."""
        self._loop = asyncio.get_running_loop()
        self._room.release(_LEAD_STEPS)
        steps = _Steps()
        try:
            while (item := await self._take()) is not None:
                if isinstance(item, Exception):
                    raise item
                if steps.add(item):
                    self._room.release()
                yield item
        finally:
            self.end()

    async def _take(self) -> Encoded | Exception | None:
        while not self._queue:
            self._arrived.clear()
            self._needs_wake = True
            # The other thread may have added an item before it could see the flag.
            if not self._queue:
                await self._arrived.wait()
        return self._queue.popleft()

    def end(self) -> None:
        self._has_ended.set()
        self._room.release()

    def feed(self) -> Exception | None:
        """Iterates the source in the calling thread, until it or the write ends. Returns the source's error."""
        steps = _Steps()
        try:
            with closing(self._encoded()) as messages:
                self._room.acquire()
                while not self._has_ended.is_set():
                    message = next(messages, None)
                    self._put(message)
                    if message is None:
                        break
                    if steps.add(message):
                        self._room.acquire()
        except Exception as error:  # noqa: BLE001
            if not self._has_ended.is_set():
                self._put(error)
                return error
            log_late_error(error)
        return None

    def _encoded(self) -> Generator[Encoded, None, None]:
        """Encodes in this thread, because the source may change a value after it has yielded it."""
        values = iter(self._source if isinstance(self._source, Iterable) else self._source(self._has_ended))
        try:
            for value in values:
                yield encode(self._action, value)
        finally:
            if hasattr(values, "close"):
                values.close()

    def _put(self, item: Encoded | Exception | None) -> None:
        self._queue.append(item)
        # A wake costs a system call, so a busy loop gets one for many messages.
        if self._needs_wake:
            self._needs_wake = False
            # The client may have been closed meanwhile.
            with suppress(RuntimeError):
                self._loop.call_soon_threadsafe(self._arrived.set)
