"""An HTTP/1.1 client with a connection for each request in flight."""

from contextlib import suppress

from testkit.waiting import Failure
from wire import LOOPBACK, Dialer, Exchange, Pool, Request, Socket

# Small, so that a stalled client takes little more than the head.
LINE_READ = 1024


def encode_head(request: Request) -> bytes:
    lines = [f"{request.method} {request.target} HTTP/1.1", f"host: {LOOPBACK}"]
    lines += [f"{name}: {value}" for name, value in request.all_headers()]
    return "\r\n".join([*lines, "", ""]).encode()


class Http1Exchange(Exchange):
    def __init__(self, pool: "Http1Pool", client: int, connection: Socket, unsent: int) -> None:
        self.pool, self.client, self.connection = pool, client, connection
        self.unsent = unsent
        self.is_interrupted = False
        self.input = b""
        self.keeps_alive = False
        self.has_more_chunks = False
        # Of the body, or of its current chunk.
        self.unread = 0

    async def send(self, data: memoryview) -> None:
        # A node may respond and close before the request is complete. `status` then finds the response, or fails.
        with suppress(OSError):
            while data and not self.is_interrupted:
                sent = self.connection.try_send(data)
                self.unsent -= sent
                if data := data[sent:]:
                    await self.connection.changed()
                    self.is_interrupted = self.connection.has_input()

    async def status(self) -> int:
        status_line, *lines = (await self.read_until(b"\r\n\r\n")).lower().split(b"\r\n")
        headers = {name: value for name, _, value in (line.partition(b": ") for line in lines)}

        self.keeps_alive = headers.get(b"connection") != b"close"
        self.has_more_chunks = b"transfer-encoding" in headers
        self.unread = int(headers.get(b"content-length", 0))
        if self.has_more_chunks and not self.keeps_alive and headers.get(b"content-type") != b"text/event-stream":
            raise Failure("a response announces its close and has no length, so a part of it could look complete")
        return int(status_line.split()[1])

    async def read_until(self, separator: bytes) -> bytes:
        while separator not in self.input:
            self.input += await self.connection.receive(LINE_READ)
        text, _, self.input = self.input.partition(separator)
        return text

    async def start_chunk(self) -> None:
        # An empty line ends the previous chunk.
        size = await self.read_until(b"\r\n") or await self.read_until(b"\r\n")
        self.unread = int(size, 16)
        if self.unread == 0:
            await self.read_until(b"\r\n")
            self.has_more_chunks = False

    async def read(self, limit: int) -> bytes:
        """Up to `limit` bytes of the body, or none at its end."""
        if self.unread == 0 and self.has_more_chunks:
            await self.start_chunk()
        if self.unread == 0:
            return b""

        limit = min(limit, self.unread)
        if self.input:
            data, self.input = self.input[:limit], self.input[limit:]
        else:
            data = await self.connection.receive(limit)
        self.unread -= len(data)
        return data

    async def skip(self, limit: int) -> int:
        return len(await self.read(limit))

    def close(self) -> None:
        is_complete = self.unsent == 0 and self.unread == 0 and not self.has_more_chunks
        if is_complete and self.keeps_alive:
            self.pool.idle[self.client] = self.connection
        else:
            self.pool.dialer.close(self.connection)


class Http1Pool(Pool):
    def __init__(self, dialer: Dialer) -> None:
        self.dialer = dialer
        self.idle: dict[int, Socket] = {}

    async def open(self, client: int, request: Request) -> Http1Exchange:
        connection = self.idle.pop(client, None) or self.dialer.connect()
        head = encode_head(request)
        exchange = Http1Exchange(self, client, connection, len(head) + len(request.body))
        await exchange.send(memoryview(head))
        return exchange
