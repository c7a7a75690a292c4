"""A transport that records requests and injects faults, and sources that a test controls."""

import asyncio
from collections import Counter
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
from contextlib import contextmanager
from typing import Any

import httpx
import pytest
from headwater_client import AsyncHeadwater, HeadwaterError

Fault = Callable[[httpx.Request], Awaitable[httpx.Response]]

PATIENCE = 120
# Longer than any stall of the machine.
NEVER = 3600
# The timers of uvloop ignore a patched `loop.time`.
MOVES_THE_CLOCK = pytest.mark.parametrize("anyio_backend", ["asyncio"])


class Network(httpx.AsyncHTTPTransport):
    def __init__(self) -> None:
        super().__init__()
        self.requests: list[httpx.Request] = []
        self.fault: Fault = self.deliver
        self._responses: Counter[tuple[str, str]] = Counter()

    async def handle_async_request(self, request: httpx.Request) -> httpx.Response:
        self.requests.append(request)
        return await self.fault(request)

    async def deliver(self, request: httpx.Request) -> httpx.Response:
        return await super().handle_async_request(request)

    async def lose_every_other_response(self, request: httpx.Request) -> httpx.Response:
        response = await self.deliver(request)
        self._responses[request.method, request.url.path] += 1
        if self._responses[request.method, request.url.path] % 2 == 0:
            return response
        await response.aclose()
        raise httpx.ReadError("the test dropped the response")

    def appends(self) -> list[httpx.Request]:
        return [request for request in self.requests if "Producer-Id" in request.headers]

    def renewals(self) -> list[httpx.Request]:
        return [request for request in self.requests if request.url.path.endswith("/__ds/renew")]


class Model:
    """Yields its first messages, and then either counts for ever or is silent, as during a tool call."""

    def __init__(self, *messages: object, is_writing: bool = False) -> None:
        self.messages = messages
        self.is_writing = is_writing
        self.has_started = False
        self.was_aborted = False
        self.finish = asyncio.Event()

    async def __aiter__(self) -> AsyncIterator[object]:
        self.has_started = True
        try:
            for message in self.messages:
                yield message
            number = 0
            while self.is_writing and not self.finish.is_set():
                yield number
                number += 1
                await asyncio.sleep(0.01)
            await self.finish.wait()
        finally:
            self.was_aborted = not self.finish.is_set()


async def source(*messages: object, error: BaseException | None = None) -> AsyncIterator[object]:
    for message in messages:
        yield message
    if error is not None:
        raise error


async def until(condition: Callable[[], object]) -> None:
    async with asyncio.timeout(PATIENCE):
        while not condition():
            await asyncio.sleep(0.01)


async def plain(method: str, url: str, headers: dict[str, str] | None = None, body: str = "") -> httpx.Response:
    """Sends a request without our client."""
    async with httpx.AsyncClient(timeout=PATIENCE) as http:
        return await http.request(method, url, headers=headers, content=body)


async def first_message(streams: AsyncHeadwater, name: str) -> Any:
    return await anext(aiter(streams.read(name, wait_for=PATIENCE)))


async def stored(streams: AsyncHeadwater, name: str) -> tuple[list[Any], str | None]:
    """Reads a stream until its close."""
    reader = streams.read(name, wait_for=PATIENCE)
    return [message async for message in reader], reader.reason


@contextmanager
def fails_with(code: str) -> Iterator[pytest.ExceptionInfo[HeadwaterError]]:
    with pytest.raises(HeadwaterError) as raised:
        yield raised
    assert raised.value.code == code, raised.value
