"""Sends batches, appends and live reads with h11 on the event loop's own sockets.

That takes about a third of the CPU time and of the loop's turns that httpx takes. It has no retries or proxies, so it
makes only first attempts. The caller repeats them through httpx.
"""

import asyncio
import ipaddress
import ssl
import time
from collections import deque
from contextlib import suppress
from socket import SOCK_STREAM
from typing import Self, cast
from urllib.request import getproxies
from weakref import WeakSet

import h11
import httpx

from ._pacer import wake
from ._pool import IDLE_SECONDS
from ._timeouts import time_limit

# What the network or a server can cause. Any other error is a fault of this module or its surroundings.
NETWORK_ERRORS = (OSError, h11.RemoteProtocolError, httpx.RequestError)
# How long one address of a host is tried before the next is tried too.
_HAPPY_EYEBALLS_DELAY = 0.25
# When this much has arrived since the reader last waited, the socket pauses.
_MAX_UNREAD = 64 << 10


class Direct:
    """The connections to one node."""

    def __init__(self, url: str, tls: ssl.SSLContext, connect_timeout: float) -> None:
        parts = httpx.URL(url)
        self._connect_timeout = connect_timeout
        self._tls = tls if parts.scheme == "https" else None
        self._host = parts.raw_host.decode()
        self._port = parts.port or (443 if self._tls else 80)
        self._base = parts.raw_path.decode().rstrip("/")
        # Some firewalls refuse requests without a user agent.
        self._headers = [("Host", parts.netloc.decode()), ("User-Agent", "headwater-client")]
        self._sockets: WeakSet[_Socket] = WeakSet()
        self._idle: deque[_Socket] = deque()

    async def send(
        self, method: str, target: str, headers: dict[str, str], body: bytes, silence: float
    ) -> httpx.Response:
        """The caller must close the response. `silence` limits each wait for a part of it."""
        fields = [*self._headers, *headers.items()]
        if method != "GET":
            fields.append(("Content-Length", str(len(body))))
        request = h11.Request(method=method, target=self._base + target, headers=fields)
        socket = await self._acquire()
        try:
            head = await socket.request(request, body, silence)
            return httpx.Response(head.status_code, headers=head.headers.raw_items(), stream=socket)
        except BaseException:
            socket.abort()
            raise

    def close(self) -> None:
        for socket in list(self._sockets):
            socket.abort()

    async def _acquire(self) -> "_Socket":
        while self._idle and not self._idle[0].is_usable():
            self._idle.popleft().abort()
        while self._idle:
            socket = self._idle.pop()
            if socket.is_usable():
                return socket
            socket.abort()
        try:
            return await self._open()
        except TimeoutError:
            raise
        except OSError as error:
            raise httpx.ConnectError(str(error)) from error

    async def _open(self) -> "_Socket":
        async with time_limit(self._connect_timeout) as timer:
            addresses = await _resolve(self._host, self._port)
            timer.start(self._connect_timeout)
            if len(addresses) == 1:
                return await self._connect(addresses[0])
            return await self._connect_to_any(addresses)

    async def _connect(self, address: str) -> "_Socket":
        loop = asyncio.get_running_loop()
        socket = _Socket(self._idle)
        name = self._host if self._tls else None
        await loop.create_connection(lambda: socket, address, self._port, ssl=self._tls, server_hostname=name)
        self._sockets.add(socket)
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
        self._loop = asyncio.get_running_loop()
        self._unread = 0
        self._received: asyncio.Future[None] | None = None
        self._silence = 0.0
        self._deadline = 0.0
        # One timer serves many waits.
        self._timer: asyncio.TimerHandle | None = None

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast(asyncio.Transport, transport)

    def data_received(self, data: bytes) -> None:
        self._http.receive_data(data)
        self._unread += len(data)
        if data and self._unread > _MAX_UNREAD:
            self._transport.pause_reading()
        if self._received is not None:
            wake(self._received)

    def connection_lost(self, error: Exception | None) -> None:
        self.data_received(b"")

    def is_usable(self) -> bool:
        unexpected, is_closed = self._http.trailing_data
        if unexpected or is_closed or self._transport.is_closing():
            return False
        return time.monotonic() - self._idle_since < IDLE_SECONDS

    def abort(self) -> None:
        self._stop_timer()
        self._transport.abort()

    async def request(self, head: h11.Request, body: bytes, silence: float) -> h11.Response:
        self._silence = silence
        # uvloop would raise a `RuntimeError`.
        if self._transport.is_closing():
            raise ConnectionResetError("the server closed the connection")
        events = (head, h11.Data(body), h11.EndOfMessage())
        self._transport.write(b"".join([self._http.send(event) for event in events]))
        # Only informational responses can come first. For anything else, h11 raises an error.
        while not isinstance(event := await self._next_event(), h11.Response):
            pass
        return event

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> bytes:
        event = await self._next_event()
        if not isinstance(event, h11.Data):
            raise StopAsyncIteration
        return bytes(event.data)

    async def aclose(self) -> None:
        if self._http.our_state is h11.DONE and self._http.their_state is h11.DONE:
            self._stop_timer()
            self._resume()
            self._http.start_next_cycle()
            self._idle_since = time.monotonic()
            self._idle.append(self)
        else:
            self.abort()

    async def _next_event(self) -> object:
        while (event := self._http.next_event()) is h11.NEED_DATA:
            self._resume()
            self._deadline = self._loop.time() + self._silence
            if self._timer is None:
                self._timer = self._loop.call_later(self._silence, self._on_timer, self._deadline)
            self._received = self._loop.create_future()
            await self._received
        return event

    def _resume(self) -> None:
        if self._unread > _MAX_UNREAD and not self._transport.is_closing():
            self._transport.resume_reading()
        self._unread = 0

    def _on_timer(self, deadline: float) -> None:
        self._timer = None
        if self._received is None or self._received.done():
            return
        if deadline < self._deadline:
            self._timer = self._loop.call_at(self._deadline, self._on_timer, self._deadline)
        else:
            self._received.set_exception(TimeoutError(f"no data for {self._silence} s"))

    def _stop_timer(self) -> None:
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None


def may_need_proxy(url: str) -> bool:
    """Leaves the patterns that `NO_PROXY` may have to httpx."""
    parts = httpx.URL(url)
    proxies = getproxies()
    exempt = {host.strip() for host in proxies.get("no", "").split(",")}
    return bool(proxies.keys() & {parts.scheme, "all"}) and not exempt & {parts.host, "*"}
