"""What the two versions of HTTP have in common: requests, and sockets that read only when they are told to."""

import asyncio
import select
import socket
import ssl
import struct
from abc import ABC, abstractmethod
from dataclasses import dataclass
from typing import Self

LOOPBACK = "127.0.0.1"

# What a socket raises instead of waiting.
WOULD_BLOCK = BlockingIOError, ssl.SSLWantReadError, ssl.SSLWantWriteError

Headers = tuple[tuple[str, str], ...]


@dataclass(frozen=True)
class Request:
    method: str
    target: str
    headers: Headers = ()
    body: bytes = b""
    # A lower bound for the body of a successful response.
    response_size: int = 0
    # Whether it is a live read at the tail, which has no response until somebody appends.
    waits: bool = False

    def all_headers(self) -> Headers:
        if not self.body:
            return self.headers
        return (*self.headers, ("content-length", str(len(self.body))))

    def size(self) -> int:
        """The bytes that a node would hold if it kept the request and its response."""
        head = len(self.target) + sum(len(name) + len(value) for name, value in self.headers)
        return head + len(self.body) + self.response_size


class Exchange(ABC):
    """A request whose head was sent. Its methods raise `OSError` if the node closes or resets it."""

    @abstractmethod
    async def send(self, data: memoryview) -> None:
        """Sends the next part of the body. Gives up once the node has responded."""

    @abstractmethod
    async def status(self) -> int:
        """Waits for the head of the response."""

    @abstractmethod
    async def skip(self, limit: int) -> int:
        """Discards up to `limit` bytes of the response's body, and returns their number, or 0 at its end."""

    @abstractmethod
    def close(self) -> None:
        """Hangs up, unless the exchange is complete."""


class Socket:
    def __init__(self, tls: ssl.SSLContext | None) -> None:
        self.raw = socket.socket(type=socket.SOCK_STREAM | socket.SOCK_NONBLOCK)
        self.raw.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        if tls:
            # The first send performs the handshake.
            self.raw = tls.wrap_socket(self.raw, server_hostname=LOOPBACK, do_handshake_on_connect=False)
        self.has_changed = asyncio.Event()

    async def changed(self) -> None:
        await self.has_changed.wait()
        self.has_changed.clear()

    def try_send(self, data: memoryview | bytearray) -> int:
        try:
            return self.raw.send(data)
        except WOULD_BLOCK:
            return 0

    def try_receive(self, limit: int, flags: int = 0) -> bytes:
        """Returns nothing if no data has arrived."""
        try:
            data = self.raw.recv(limit, flags)
        except WOULD_BLOCK:
            return b""
        if not data:
            raise ConnectionError("the node closed the connection")
        return data

    def has_input(self) -> bool:
        """Always false with TLS, which cannot peek."""
        return not isinstance(self.raw, ssl.SSLSocket) and bool(self.try_receive(1, socket.MSG_PEEK))

    async def receive(self, limit: int) -> bytes:
        # A socket that always has data must not starve the others.
        await asyncio.sleep(0)
        while not (data := self.try_receive(limit)):
            await self.changed()
        return data


class Dialer:
    """Opens sockets to one port, and closes those that remain at the end of its `with` block.

    It registers each socket once, edge-triggered. asyncio's own socket calls register it for every wait, which
    costs more than the transfer.
    """

    def __init__(
        self, port: int, host: str = LOOPBACK, receive_buffer: int | None = None, tls: ssl.SSLContext | None = None
    ) -> None:
        self.address = (host, port)
        self.receive_buffer = receive_buffer
        self.tls = tls
        self.epoll = select.epoll()
        self.sockets: dict[int, Socket] = {}

    def __enter__(self) -> Self:
        asyncio.get_running_loop().add_reader(self.epoll, self.dispatch)
        return self

    def __exit__(self, *_: object) -> None:
        asyncio.get_running_loop().remove_reader(self.epoll)
        for remaining in list(self.sockets.values()):
            # Resets the connection. An ordinary close would queue behind data that the node has not read.
            remaining.raw.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
            self.close(remaining)
        self.epoll.close()

    def dispatch(self) -> None:
        for descriptor, _ in self.epoll.poll(0, len(self.sockets) + 1):
            self.sockets[descriptor].has_changed.set()

    def connect(self) -> Socket:
        """Does not wait: sends are blocked until the connection is established, and report its failure."""
        opened = Socket(self.tls)
        if self.receive_buffer:
            opened.raw.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, self.receive_buffer)
        opened.raw.connect_ex(self.address)
        self.sockets[opened.raw.fileno()] = opened
        self.epoll.register(opened.raw, select.EPOLLIN | select.EPOLLOUT | select.EPOLLET)
        return opened

    def close(self, opened: Socket) -> None:
        self.sockets.pop(opened.raw.fileno(), None)
        opened.raw.close()


class Pool(ABC):
    """The connections of numbered clients, each of which has one request at a time."""

    @abstractmethod
    async def open(self, client: int, request: Request) -> Exchange:
        """Sends the head of a request."""
