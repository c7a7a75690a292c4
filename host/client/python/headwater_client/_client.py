"""The asynchronous client. The blocking one runs it in a thread."""

import asyncio
import json
from collections.abc import AsyncIterable, AsyncIterator, Callable, Sequence
from datetime import datetime
from typing import Any, Literal, Self

import httpx

from . import _protocol as protocol
from ._appends import Appends
from ._connection import Connection, Request, TokenFunction, is_temporary
from ._errors import HeadwaterError, bad_response, invalid_argument, is_unrouted, not_routed
from ._reader import AsyncReader
from ._sender import DEFAULT_DELAY, Sender
from ._types import Ending, History, Reason, StreamInfo
from ._writer import Reply, Writer, create


class AsyncHeadwater:
    """A client for JSON streams, on one asyncio event loop. Calls raise `HeadwaterError`.

    Args:
        url: The URL of a node or a load balancer, or several. After a failure, the client uses the next.
        token: A token, or a function that returns one. The function is called again after a 401, and may be async.
        public_url: The base of the URLs that `sign_url` returns. By default, it is that of the node that signed.
        timeout: How long one attempt waits for the server.
        retry_for: How long a failing request is retried. By default 30 s, or 300 s once a write or read is under way.
        on_retry: Called with the error before each retry.
        http: An httpx client for all requests, which the caller closes. It is slow with dozens of concurrent requests.
        batch_delay: How long concurrent replies gather messages for one request. `None` turns such batches off.
    """

    def __init__(
        self,
        url: str | Sequence[str],
        *,
        token: str | TokenFunction | None = None,
        public_url: str | None = None,
        timeout: float = 15,
        retry_for: float | None = None,
        on_retry: Callable[[HeadwaterError], object] | None = None,
        http: httpx.AsyncClient | None = None,
        batch_delay: float | None = DEFAULT_DELAY,
    ) -> None:
        self._public_url = None if public_url is None else protocol.base_url(public_url)
        self._connection = Connection(url, token, timeout, retry_for, on_retry, http)
        self._sender = Sender(self._connection, batch_delay)
        self._appends = Appends(self._sender, shares=batch_delay is not None)
        self._has_token = bool(token)
        # The event loop has only weak references to tasks.
        self._writes: dict[asyncio.Task[Ending], Writer] = {}

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *exception: object) -> None:
        await self.aclose()

    async def aclose(self) -> None:
        """Cancels the writes in progress, which close their streams as `failed`, and closes the connections."""
        for write in self._writes:
            if not write.cancelling():
                write.cancel()
        if self._writes:
            await asyncio.wait(self._writes)
        await self._sender.aclose()

    def write(
        self,
        name: str,
        source: AsyncIterable[object],
        *,
        close_after: int | None = 30,
        ttl: int | None = None,
        expires_at: datetime | None = None,
    ) -> Reply:
        """Starts to write a reply: creates the stream, stores each value of `source` exactly once, and closes it.

        A stop cancels `source` at its current `await`. If `source` raises an error, the stream is closed as `failed`,
        and the reply raises that error. If this process dies, the server closes the stream after `close_after`.
        """
        path = protocol.stream_path(name)
        if not isinstance(source, AsyncIterable):
            raise invalid_argument(f"cannot write {path}: the source must be an async iterable, such as `tokens()`")
        settings = protocol.create_headers(close_after, ttl, expires_at)
        writer = Writer(self._connection, self._sender, path, close_after)
        task = asyncio.get_running_loop().create_task(writer.run(self._appends, settings, source), name=f"write {path}")
        self._writes[task] = writer
        task.add_done_callback(self._writes.pop)
        return Reply(task, writer.created)

    def read(self, name: str, *, offset: str = "-1", wait_for: float = 5) -> AsyncReader:
        """Follows a stream until its close. A stream that does not exist yet is awaited for `wait_for`."""
        return AsyncReader(self._connection, protocol.stream_path(name), offset, wait_for, self._is_creating)

    def _is_creating(self, path: str) -> bool:
        return any(writer.is_creating(path) for writer in self._writes.values())

    async def stop(self, name: str) -> Ending:
        """Closes a stream as `stopped`, which aborts its writer's source. If it has already ended, returns how."""
        path = protocol.stream_path(name)
        request = Request(f"stop {path}", "POST", path, protocol.close_headers("stopped"))
        await _let_earlier_tasks_start(AsyncHeadwater.stop)
        async with self._appends.between(path):
            request.headers |= protocol.tag_condition(await self._current_tag(request))
            response = await self._connection.send(request)
        reason = protocol.close_reason(response)
        if reason is None:
            raise bad_response(request.action, response)
        return Ending(reason=reason)

    async def create(
        self, name: str, *, close_after: int | None = None, ttl: int | None = None, expires_at: datetime | None = None
    ) -> None:
        """Creates a JSON stream, unless it is open and has these settings."""
        settings = protocol.create_headers(close_after, ttl, expires_at)
        await create(self._connection, protocol.stream_path(name), settings)

    async def append(self, name: str, message: object) -> None:
        """Stores one message exactly once.

        Messages are stored in the order in which their calls begin to run, and before a later `stop`, `delete` or
        `write` of this client. A call that is cancelled stores nothing, unless its request has been sent.
        """
        path = protocol.stream_path(name)
        await self._appends.add(path, protocol.encode(f"append to {path}", message))

    async def delete(self, name: str) -> None:
        """Deletes a stream, unless it is already gone. A retry never deletes a later stream of the same name."""
        path = protocol.stream_path(name)
        request = Request(f"delete {path}", "DELETE", path)
        # From a URL that has identified itself, it is retried instead.
        request.accepts = lambda response: is_unrouted(response) and not self._connection.is_proxys_404(response)
        await _let_earlier_tasks_start(AsyncHeadwater.delete)
        try:
            async with self._appends.between(path):
                tag = await self._current_tag(request)
                request.headers |= protocol.tag_condition(tag)
                request.is_repeatable = tag is not None
                response = await self._connection.send(request)
        except HeadwaterError as error:
            if error.code in ("not-found", "deleted"):
                return
            raise

        if is_unrouted(response):
            raise not_routed(request.action)
        if response.status_code != 204:
            raise bad_response(request.action, response)

    async def _current_tag(self, request: Request) -> str | None:
        """Returns `None` if the stream is missing, the token may not inspect it, or the server has no tags."""
        try:
            response = await self._connection.send(Request(request.action, "HEAD", request.path))
        except HeadwaterError as error:
            if error.status is None or is_temporary(error):
                raise
            return None
        tag: str | None = response.headers.get(protocol.STREAM_TAG)
        return tag

    async def list(self, prefix: str, *, order: Literal["asc", "desc"] = "asc") -> AsyncIterator[StreamInfo]:
        """Yields the streams whose names begin with `prefix`, in the order of their names."""
        async for page in self._pages(prefix, order):
            for stream in page:
                yield stream

    async def _pages(self, prefix: str, order: str) -> AsyncIterator[Sequence[StreamInfo]]:
        query = {"prefix": protocol.escape(prefix), "limit": str(protocol.MAX_PAGE)}
        if order != "asc":
            query["order"] = order
        action = f"list {query['prefix']}"
        while True:
            response = await self._connection.send(Request(action, "GET", "/__ds/streams", query=query))
            try:
                page = response.json()
                streams = [_stream_info(row) for row in page["streams"]]
            except (ValueError, TypeError, KeyError) as error:
                raise bad_response(action, response) from error
            yield streams
            if page.get("next") is None:
                return
            query["after"] = page["next"]

    async def history(self, name: str, *, tail: int | None = None, before: str | None = None) -> History:
        """Returns all stored messages, or the last `tail` of them, optionally before a page's `start`."""
        path = protocol.stream_path(name)
        query = {"offset": "-1"}
        if tail is not None:
            query["tail"] = str(tail)
        if before is not None:
            if tail is None:
                raise invalid_argument(f"cannot read {path}: `before` needs `tail`")
            query["before"] = before
        messages = []
        while True:
            request = Request(f"read {path}", "GET", path, query=query)
            response = await self._connection.send(request)
            offset = response.headers.get(protocol.NEXT_OFFSET)
            if offset is None or not response.headers.get("Content-Type", "").lower().startswith(protocol.JSON):
                raise bad_response(request.action, response)
            start = response.headers.get("Stream-Offset")
            if start is None and tail is not None:
                raise HeadwaterError(f"cannot read {path}: the server ignores `tail`; read without it", "unsupported")
            page = protocol.decode(request.action, response, response.content)
            messages += page
            if tail is not None or not page or "Stream-Up-To-Date" in response.headers:
                return History(messages=messages, start=start, offset=offset, reason=protocol.close_reason(response))
            query = {"offset": offset}

    async def sign_url(self, name: str, *, expires_in: int = 300) -> str:
        """Returns a URL that reads one stream without a token. If the server needs none, that is the plain URL."""
        path = protocol.stream_path(name)
        body = json.dumps({"stream": path, "expires_in": expires_in}).encode()
        headers = {"Content-Type": protocol.JSON}
        request = Request(f"sign a URL for {path}", "POST", "/__ds/signed-urls", headers, body=body)
        if not self._has_token:
            # A proxy in front of an open server may pass on only the paths of streams.
            request.accepts = self._connection.is_proxys_404
        try:
            response = await self._connection.send(request)
        except HeadwaterError as error:
            if error.code == "auth-disabled" or (error.code == "not-found" and not self._has_token):
                return self._plain_url(path)
            raise
        if not response.is_success:
            return self._plain_url(path)
        try:
            query = httpx.URL(response.json()["url"]).query.decode()
        except (ValueError, TypeError, KeyError, httpx.InvalidURL) as error:
            raise bad_response(request.action, response) from error
        return f"{self._public_url or self._connection.node_of(response)}{path}?{query}"

    def _plain_url(self, path: str) -> str:
        return (self._public_url or self._connection.url) + path


async def _let_earlier_tasks_start(method: Callable[..., object]) -> None:
    """After `create_task(streams.append(…))`, an `await streams.stop(…)` would begin to run first.

    A method that is a task of its own has had its turn already, and must stay ahead of later tasks.
    """
    task = asyncio.current_task()
    if task is None or getattr(task.get_coro(), "cr_code", None) is not method.__code__:
        await asyncio.sleep(0)


def _stream_info(row: dict[str, Any]) -> StreamInfo:
    created_at = datetime.fromisoformat(row["created_at"])
    reason: Reason | None = None
    if row.get("closed"):
        reason = row.get("close_reason") or "completed"
    return StreamInfo(name=row["name"], content_type=row["content_type"], created_at=created_at, reason=reason)
