"""Sends batches with h11 on the event loop's own sockets, for about a third of the CPU time that httpx takes.

It has no timeouts, retries, proxies or flow control. The sender limits a batch's time, and repeats its entries through
httpx. All other requests must use httpx: applications mock it, and its open connections need no name lookup.
"""

import asyncio
import ipaddress
import ssl
import time
from collections import deque
from collections.abc import AsyncIterator
from contextlib import suppress
from socket import SOCK_STREAM
from typing import cast
from urllib.request import getproxies

import h11
import httpx

from ._pool import IDLE_SECONDS

# What the network or a server can cause. Any other error is a fault of this module or its surroundings.
NETWORK_ERRORS = (OSError, h11.RemoteProtocolError, httpx.RequestError)
# How long one address of a host is tried before the next is tried too.
_HAPPY_EYEBALLS_DELAY = 0.25


class Direct:
    """The connections to one node."""

    def __init__(self, url: str, tls: ssl.SSLContext) -> None:
        parts = httpx.URL(url)
        self._tls = tls if parts.scheme == "https" else None
        self._host = parts.raw_host.decode()
        self._port = parts.port or (443 if self._tls else 80)
        self._base = parts.raw_path.decode().rstrip("/")
        # Some firewalls refuse requests without a user agent.
        self._headers = [("Host", parts.netloc.decode()), ("User-Agent", "headwater-client")]
        self._idle: deque[_Socket] = deque()

    async def post(self, path: str, headers: dict[str, str], body: bytes) -> httpx.Response:
        """The caller must close the response."""
        fields = [*self._headers, *headers.items(), ("Content-Length", str(len(body)))]
        request = h11.Request(method="POST", target=self._base + path, headers=fields)
        socket = await self._acquire()
        try:
            head = await socket.request(request, body)
            return httpx.Response(head.status_code, headers=head.headers.raw_items(), stream=socket)
        except BaseException:
            socket.abort()
            raise

    def close(self) -> None:
        while self._idle:
            self._idle.pop().abort()

    async def _acquire(self) -> "_Socket":
        while self._idle and not self._idle[0].is_usable():
            self._idle.popleft().abort()
        while self._idle:
            socket = self._idle.pop()
            if socket.is_usable():
                return socket
            socket.abort()

        addresses = await _resolve(self._host, self._port)
        if len(addresses) == 1:
            return await self._connect(addresses[0])
        return await self._connect_to_any(addresses)

    async def _connect(self, address: str) -> "_Socket":
        loop = asyncio.get_running_loop()
        socket = _Socket(self._idle)
        name = self._host if self._tls else None
        await loop.create_connection(lambda: socket, address, self._port, ssl=self._tls, server_hostname=name)
        return socket

    async def _connect_to_any(self, addresses: deque[str]) -> "_Socket":
        """asyncio's `happy_eyeballs_delay` does the same, but uvloop lacks it."""
        attempts: set[asyncio.Task[_Socket]] = set()
        try:
            while True:
                if addresses:
                    attempts.add(asyncio.create_task(self._connect(addresses.popleft())))
                delay = _HAPPY_EYEBALLS_DELAY if addresses else None
                ended, _ = await asyncio.wait(attempts, timeout=delay, return_when=asyncio.FIRST_COMPLETED)
                for attempt in ended:
                    attempts.remove(attempt)
                    is_last = not attempts and not addresses
                    if attempt.exception() is None or is_last:
                        return attempt.result()
        finally:
            for attempt in attempts:
                attempt.cancel()
                attempt.add_done_callback(_discard)


async def _resolve(host: str, port: int) -> deque[str]:
    """The second address is of another family than the first, whose network may be broken."""
    with suppress(ValueError):
        return deque([str(ipaddress.ip_address(host))])
    first, *others = await asyncio.get_running_loop().getaddrinfo(host, port, type=SOCK_STREAM)
    others.sort(key=lambda other: other[0] == first[0])
    return deque(str(address[0]) for *_, address in (first, *others))


def _discard(attempt: asyncio.Task["_Socket"]) -> None:
    if not attempt.cancelled() and attempt.exception() is None:
        attempt.result().abort()


class _Socket(asyncio.Protocol, httpx.AsyncByteStream):
    """One connection. As a stream, it is the body of its current response."""

    def __init__(self, idle: deque["_Socket"]) -> None:
        self._idle = idle
        self._idle_since = 0.0
        self._http = h11.Connection(h11.CLIENT)
        self._received = asyncio.Event()

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast(asyncio.Transport, transport)

    def data_received(self, data: bytes) -> None:
        self._http.receive_data(data)
        self._received.set()

    def connection_lost(self, error: Exception | None) -> None:
        self.data_received(b"")

    def is_usable(self) -> bool:
        unexpected, is_closed = self._http.trailing_data
        if unexpected or is_closed or self._transport.is_closing():
            return False
        return time.monotonic() - self._idle_since < IDLE_SECONDS

    def abort(self) -> None:
        self._transport.abort()

    async def request(self, head: h11.Request, body: bytes) -> h11.Response:
        # uvloop would raise a `RuntimeError`.
        if self._transport.is_closing():
            raise ConnectionResetError("the server closed the connection")
        events = (head, h11.Data(body), h11.EndOfMessage())
        self._transport.write(b"".join([self._http.send(event) for event in events]))
        # Only informational responses can come first. For anything else, h11 raises an error.
        while not isinstance(event := await self._next_event(), h11.Response):
            pass
        return event

    async def __aiter__(self) -> AsyncIterator[bytes]:
        while isinstance(event := await self._next_event(), h11.Data):
            yield bytes(event.data)

    async def aclose(self) -> None:
        if self._http.our_state is h11.DONE and self._http.their_state is h11.DONE:
            self._http.start_next_cycle()
            self._idle_since = time.monotonic()
            self._idle.append(self)
        else:
            self.abort()

    async def _next_event(self) -> object:
        while (event := self._http.next_event()) is h11.NEED_DATA:
            self._received.clear()
            await self._received.wait()
        return event


def may_need_proxy(url: str) -> bool:
    """Leaves the patterns that `NO_PROXY` may have to httpx."""
    parts = httpx.URL(url)
    proxies = getproxies()
    exempt = {host.strip() for host in proxies.get("no", "").split(",")}
    return bool(proxies.keys() & {parts.scheme, "all"}) and not exempt & {parts.host, "*"}
