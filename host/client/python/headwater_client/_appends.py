"""Stores a client's appends to each stream in the order of their calls, with one request in flight."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import dataclass, field
from functools import partial

from . import _protocol as protocol
from ._connection import Request, is_temporary
from ._epochs import Epochs
from ._errors import HeadwaterError, outcome_unknown
from ._pacer import wake
from ._sender import Sender

# A call fails unsent after waiting through this many outages. Otherwise each request of a queue would take one.
_MOST_OUTAGES = 2

_Call = asyncio.Future[None]


@dataclass(slots=True)
class _Group:
    """The calls that share a request. A task of its own sends them, so that it outlives a caller that is cancelled."""

    path: str
    earlier_outages: int
    messages: dict[_Call, bytes] = field(default_factory=dict)
    size: int = 0
    task: asyncio.Task[None] | None = None
    """Set once the earlier steps have ended."""


@dataclass(slots=True)
class _Queue:
    """The unfinished steps of one stream. A step is a group, a stop or a delete."""

    key: str
    steps: set[asyncio.Future[None]] = field(default_factory=set)
    last_group: asyncio.Future[None] | None = None
    endings: list[asyncio.Future[None]] = field(default_factory=list)
    """The stops and deletes since the last group."""
    open: _Group | None = None
    """The last step, if further calls can join it."""
    outages: int = 0
    """The number of requests that have run out of retries."""
    outage: HeadwaterError | None = None
    """The error of the last request, if it is one of those."""


class Appends:
    def __init__(self, sender: Sender, shares: bool) -> None:
        self._sender = sender
        self._shares = shares
        self._queues: dict[str, _Queue] = {}
        self._epochs = Epochs()

    async def add(self, path: str, message: bytes) -> None:
        queue = self._queue_of(path)
        group = queue.open
        if group is None or group.path != path or group.size + len(message) > protocol.REQUEST_BYTES:
            group = _Group(path, queue.outages)
        call: _Call = asyncio.get_running_loop().create_future()
        group.messages[call] = message
        group.size += len(message)
        if group is not queue.open:
            self._start(queue, group)

        try:
            await call
        finally:
            del group.messages[call]
            if call.cancelled() and not group.messages and group.task is not None:
                group.task.cancel()

    async def earlier(self, path: str) -> None:
        """Waits until the appends that have been called so far have ended."""
        queue = self._queues.get(protocol.canonical_path(path))
        if queue is not None:
            await _wait_for(queue.last_group)

    @asynccontextmanager
    async def between(self, path: str) -> AsyncIterator[None]:
        """Runs a stop or a delete after the earlier appends, and before the later ones."""
        queue = self._queue_of(path)
        ended: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        queue.open = None
        queue.endings.append(ended)
        self._track(queue, ended)
        try:
            await _wait_for(queue.last_group)
            yield
        finally:
            wake(ended)

    def _queue_of(self, path: str) -> _Queue:
        key = protocol.canonical_path(path)
        if key not in self._queues:
            self._queues[key] = _Queue(key)
        return self._queues[key]

    def _track(self, queue: _Queue, step: asyncio.Future[None]) -> None:
        def forget(step: asyncio.Future[None]) -> None:
            queue.steps.remove(step)
            if not queue.steps:
                del self._queues[queue.key]

        queue.steps.add(step)
        step.add_done_callback(forget)

    def _start(self, queue: _Queue, group: _Group) -> None:
        previous = [queue.last_group, *queue.endings]
        queue.open = group if self._shares else None
        queue.endings = []
        queue.last_group = asyncio.create_task(self._run(queue, group, previous), name=f"append to {group.path}")
        queue.last_group.add_done_callback(partial(_cancel_rest, queue, group))
        self._track(queue, queue.last_group)

    async def _run(self, queue: _Queue, group: _Group, previous: list[asyncio.Future[None] | None]) -> None:
        await _wait_for(*previous)
        group.task = asyncio.current_task()
        if queue.open is group:
            queue.open = None
        calls = list(group.messages.items())
        if queue.outage is not None and queue.outages - group.earlier_outages >= _MOST_OUTAGES:
            _fail(calls, queue.outage)
            return

        queue.outage = None
        try:
            await self._send(group.path, calls)
        except Exception as error:  # noqa: BLE001
            _fail(calls, error)
            if isinstance(error, HeadwaterError) and is_temporary(error):
                queue.outages += 1
                queue.outage = error
                queue.open = None

    async def _send(self, path: str, calls: list[tuple[_Call, bytes]]) -> None:
        """Raises an error that concerns all calls that it has not completed."""
        calls = [(call, message) for call, message in calls if not call.cancelled()]
        if not calls:
            return

        try:
            await self._request(path, [message for _, message in calls])
        except HeadwaterError as error:
            if not _may_concern_one_message(error):
                raise
            if len(calls) == 1:
                _fail(calls, error)
                return
        else:
            for call, _ in calls:
                wake(call)
            return

        middle = len(calls) // 2
        await self._send(path, calls[:middle])
        await self._send(path, calls[middle:])

    async def _request(self, path: str, messages: list[bytes]) -> None:
        producer, epoch = self._epochs.next()
        # Every stream accepts the sequence number 0 in a new epoch, and then refuses an earlier request that is late.
        headers = protocol.producer_headers(producer, epoch, 0)
        request = Request(f"append to {path}", "POST", path, headers, body=protocol.batch_body(messages))
        try:
            response = await self._sender.send(request)
        except HeadwaterError as error:
            if error.code == "producer-fenced":
                self._epochs.abandon(producer)
            # The parts of a split, or the caller's next attempt, would have new epochs and could be stored again.
            if request.has_unknown_outcome and _denies_storage(error):
                raise outcome_unknown(error, "read the stream before you append the message again") from error
            raise
        protocol.check_appended(request.action, response)


async def _wait_for(*steps: asyncio.Future[None] | None) -> None:
    """Unlike `await`, this does not pass a cancellation on to the steps."""
    unfinished = [step for step in steps if step is not None and not step.done()]
    if unfinished:
        await asyncio.wait(unfinished)


def _fail(calls: list[tuple[_Call, bytes]], error: Exception) -> None:
    for call, _ in calls:
        if not call.done():
            call.set_exception(error)


def _cancel_rest(queue: _Queue, group: _Group, task: asyncio.Future[None]) -> None:
    """A callback, because a task that is cancelled before its start runs no `finally` block."""
    if queue.open is group:
        queue.open = None
    for call in group.messages:
        if not call.done():
            call.cancel()


def _denies_storage(error: HeadwaterError) -> bool:
    """Whether a caller would conclude that nothing was stored. A stream that is gone holds no duplicate."""
    is_refusal = error.status is not None and error.status >= 400
    return is_refusal and not is_temporary(error) and error.code not in ("not-found", "deleted")


def _may_concern_one_message(error: HeadwaterError) -> bool:
    """A proxy or a policy may limit the size too, and a firewall may object to the content."""
    if error.code == "outcome-unknown":
        return False
    return error.status == 413 or error.code in ("invalid-body", "http-400", "http-403")
