"""A client with hundreds of readers and writers. The tests count work instead of time, and need no server."""

import asyncio
from collections.abc import AsyncIterator

import httpx
import pytest
from headwater_client import AsyncHeadwater

pytestmark = pytest.mark.anyio

TASKS = 200
TURNS_PER_REQUEST = 10
EVENTS_PER_TURN = 8


class Server:
    """Always has another message for a reader, and takes some turns of the event loop for any other request."""

    def __init__(self) -> None:
        self.readers = 0
        self.events = 0
        self.in_flight = 0
        self.most_in_flight = 0

    async def respond(self, request: httpx.Request) -> httpx.Response:
        if request.method == "GET":
            self.readers += 1
            return httpx.Response(200, headers={"Content-Type": "text/event-stream"}, content=self._events())
        self.in_flight += 1
        self.most_in_flight = max(self.most_in_flight, self.in_flight)
        for _ in range(TURNS_PER_REQUEST):
            await asyncio.sleep(0)
        self.in_flight -= 1
        return httpx.Response(204)

    async def _events(self) -> AsyncIterator[bytes]:
        while True:
            await asyncio.sleep(0)
            self.events += 1
            yield b'event: data\ndata: [1]\n\nevent: control\ndata: {"streamNextOffset":"1"}\n\n'


def client_of(server: Server) -> AsyncHeadwater:
    return AsyncHeadwater("http://one.test", http=httpx.AsyncClient(transport=httpx.MockTransport(server.respond)))


async def test_an_append_does_not_wait_for_every_reader() -> None:
    server = Server()
    streams = client_of(server)

    async def read() -> None:
        async for _ in streams.read("/a"):
            pass

    readers = [asyncio.create_task(read()) for _ in range(TASKS)]
    while server.readers < TASKS:
        await asyncio.sleep(0)
    before = server.events
    await streams.append("/a", 1)
    events = server.events - before
    for reader in readers:
        reader.cancel()
    await asyncio.wait(readers)
    # Queueing, sending and completing the append take four more turns.
    assert 0 < events <= EVENTS_PER_TURN * (TURNS_PER_REQUEST + 4) < TASKS


async def test_a_burst_of_requests_starts_gradually() -> None:
    """Each one's timeouts would otherwise include the work of all others."""
    server = Server()
    streams = client_of(server)
    await asyncio.gather(*(streams.append(f"/{number}", number) for number in range(TASKS)))
    assert TURNS_PER_REQUEST < server.most_in_flight < TASKS / 2
