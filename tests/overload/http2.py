"""An HTTP/2 client that opens a stream's window only as far as its reader has come.

A complete library would cost more CPU time than the node. This one needs only the status of a response, so it
turns header compression off and counts the body instead of keeping it.
"""

import asyncio
import struct
from collections.abc import Callable
from enum import IntEnum

from background import Background
from wire import LOOPBACK, Dialer, Exchange, Pool, Request

PREFACE = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"
# The length and the type share the first word.
FRAME_HEAD = struct.Struct(">IBI")
SETTING = struct.Struct(">HI")
END_STREAM, ACK, END_HEADERS = 0x1, 0x1, 0x4
HEADER_TABLE_SIZE, INITIAL_WINDOW_SIZE = 0x1, 0x4
CANCEL = 0x8
DEFAULT_WINDOW, MAX_WINDOW, MAX_FRAME = 65_535, (1 << 31) - 1, 16_384
MAX_OUTPUT = READ_SIZE = 256 << 10

# From RFC 7541, appendices A and B.
INDEXED_STATUSES = {8: 200, 9: 204, 10: 206, 11: 304, 12: 400, 13: 404, 14: 500}
HUFFMAN_DIGITS = ("00000", "00001", "00010", "011001", "011010", "011011", "011100", "011101", "011110", "011111")
EMPTY_TABLE = b"\x20"


class Frame(IntEnum):
    DATA = 0
    HEADERS = 1
    RST_STREAM = 3
    SETTINGS = 4
    PING = 6
    GOAWAY = 7
    WINDOW_UPDATE = 8
    CONTINUATION = 9


def encode_string(text: str) -> bytes:
    if len(text) < 127:
        return bytes([len(text)]) + text.encode()

    length, rest = [127], len(text) - 127
    while rest >= 128:
        length.append(rest & 127 | 128)
        rest >>= 7
    return bytes([*length, rest]) + text.encode()


def encode_head(request: Request) -> bytes:
    pseudo = (":method", request.method), (":scheme", "http"), (":authority", LOOPBACK), (":path", request.target)
    fields = (*pseudo, *request.all_headers())
    return b"".join(b"\0" + encode_string(name) + encode_string(value) for name, value in fields)


def decode_status(block: bytes) -> int:
    """The status is the first field: an entry of the static table, or a literal with the name of one."""
    block = block.lstrip(EMPTY_TABLE)
    if block[0] & 128:
        return INDEXED_STATUSES[block[0] & 127]

    is_huffman, value = block[1] & 128, block[2 : 2 + (block[1] & 127)]
    if not is_huffman:
        return int(value)

    bits, status = "".join(f"{byte:08b}" for byte in value), 0
    for _ in range(3):
        [digit] = [digit for digit, code in enumerate(HUFFMAN_DIGITS) if bits.startswith(code)]
        bits, status = bits.removeprefix(HUFFMAN_DIGITS[digit]), status * 10 + digit
    return status


class Stream(Exchange):
    def __init__(self, connection: "Connection", number: int, unsent: int) -> None:
        self.connection, self.number, self.unsent = connection, number, unsent
        self.send_window = connection.initial_send_window
        self.response_status = 0
        self.unread = 0
        self.has_ended = False
        self.is_reset = False
        self.has_changed = asyncio.Event()

    async def until(self, condition: Callable[[], object]) -> None:
        while not condition():
            if self.is_reset:
                raise ConnectionResetError("the node reset the stream, or closed its connection")
            self.has_changed.clear()
            await self.has_changed.wait()

    async def send(self, data: memoryview) -> None:
        while data:
            await self.until(lambda: self.send_window > 0 or self.response_status)
            async with self.connection.turn:
                await self.connection.until_writable(needs_window=True)
                if self.response_status or self.is_reset:
                    return
                data = self.send_within_windows(data)

    def send_within_windows(self, data: memoryview) -> memoryview:
        """Returns the rest."""
        while (size := min(len(data), self.send_window, self.connection.send_window, MAX_FRAME)) > 0:
            self.unsent -= size
            self.send_window -= size
            self.connection.send_window -= size
            self.connection.write(Frame.DATA, 0 if self.unsent else END_STREAM, self.number, data[:size])
            data = data[size:]
        return data

    async def status(self) -> int:
        await self.until(lambda: self.response_status)
        return self.response_status

    async def skip(self, limit: int) -> int:
        await self.until(lambda: self.unread or self.has_ended)
        size = min(limit, self.unread)
        self.unread -= size
        if size and not (self.has_ended or self.is_reset):
            self.connection.write(Frame.WINDOW_UPDATE, 0, self.number, size.to_bytes(4))
        return size

    def close(self) -> None:
        del self.connection.streams[self.number]
        is_complete = self.has_ended and self.unsent == 0
        if not (is_complete or self.is_reset):
            self.connection.write(Frame.RST_STREAM, 0, self.number, CANCEL.to_bytes(4))

    def handle(self, kind: int, flags: int, payload: memoryview) -> None:
        if kind == Frame.DATA:
            self.unread += len(payload)
        elif kind == Frame.HEADERS:
            self.response_status = self.response_status or decode_status(bytes(payload))
        elif kind == Frame.WINDOW_UPDATE:
            self.send_window += int.from_bytes(payload)
        elif kind == Frame.RST_STREAM:
            self.is_reset = True

        if kind in (Frame.DATA, Frame.HEADERS) and flags & END_STREAM:
            self.has_ended = True
        self.has_changed.set()


class Connection:
    """Always reads its socket and answers pings, so only the windows of its streams hold the node back."""

    def __init__(self, dialer: Dialer, stream_window: int) -> None:
        self.dialer, self.socket = dialer, dialer.connect()
        self.input, self.output = b"", bytearray(PREFACE)
        self.streams: dict[int, Stream] = {}
        self.next_number = 1
        self.send_window = self.initial_send_window = DEFAULT_WINDOW
        self.received_since_update = 0
        self.is_going_away = self.is_closed = False
        # Senders queue here, so that progress wakes one of them instead of all.
        self.turn = asyncio.Lock()
        self.has_progressed = asyncio.Event()

        settings = SETTING.pack(HEADER_TABLE_SIZE, 0) + SETTING.pack(INITIAL_WINDOW_SIZE, stream_window)
        self.write(Frame.SETTINGS, 0, 0, settings)
        self.write(Frame.WINDOW_UPDATE, 0, 0, (MAX_WINDOW - DEFAULT_WINDOW).to_bytes(4))

    def write(self, kind: Frame, flags: int, stream: int, payload: bytes | memoryview) -> None:
        self.output += FRAME_HEAD.pack(len(payload) << 8 | kind, flags, stream)
        self.output += payload
        self.socket.has_changed.set()

    async def until_writable(self, needs_window: bool) -> None:
        while not self.is_closed and (len(self.output) > MAX_OUTPUT or needs_window and self.send_window <= 0):
            self.has_progressed.clear()
            await self.has_progressed.wait()

    async def open(self, request: Request) -> Stream:
        async with self.turn:
            await self.until_writable(needs_window=False)
        if self.is_going_away:
            raise ConnectionError("the node closed the connection")

        stream = self.streams[self.next_number] = Stream(self, self.next_number, len(request.body))
        self.next_number += 2

        block = memoryview(encode_head(request))
        kind, flags = Frame.HEADERS, 0 if request.body else END_STREAM
        while block:
            fragment, block = block[:MAX_FRAME], block[MAX_FRAME:]
            self.write(kind, flags if block else flags | END_HEADERS, stream.number, fragment)
            kind, flags = Frame.CONTINUATION, 0
        return stream

    async def run(self) -> None:
        """Moves frames in both directions until the node closes the connection."""
        try:
            while True:
                received = self.socket.try_receive(READ_SIZE)
                self.parse(received)
                sent = self.socket.try_send(self.output) if self.output else 0
                del self.output[:sent]

                self.has_progressed.set()
                await (asyncio.sleep(0) if received or sent else self.socket.changed())
        except OSError:
            self.dialer.close(self.socket)
            self.is_going_away = self.is_closed = True
            self.has_progressed.set()
            self.reset_streams_after(0)

    def reset_streams_after(self, last: int) -> None:
        for stream in self.streams.values():
            if stream.number > last:
                stream.is_reset = True
                stream.has_changed.set()

    def parse(self, received: bytes) -> None:
        rest = memoryview(self.input + received)
        while len(rest) >= FRAME_HEAD.size:
            length_and_kind, flags, number = FRAME_HEAD.unpack_from(rest)
            end = FRAME_HEAD.size + (length_and_kind >> 8)
            if len(rest) < end:
                break
            self.handle(length_and_kind & 255, flags, number, rest[FRAME_HEAD.size : end])
            rest = rest[end:]
        self.input = bytes(rest)

    def handle(self, kind: int, flags: int, number: int, payload: memoryview) -> None:
        if kind == Frame.DATA:
            self.restore_window(len(payload))

        if number:
            if stream := self.streams.get(number):
                stream.handle(kind, flags, payload)
        elif kind == Frame.WINDOW_UPDATE:
            self.send_window += int.from_bytes(payload)
        elif kind == Frame.PING and not flags & ACK:
            self.write(Frame.PING, ACK, 0, payload)
        elif kind == Frame.SETTINGS and not flags & ACK:
            self.apply_settings(dict(SETTING.iter_unpack(payload)))
        elif kind == Frame.GOAWAY:
            self.is_going_away = True
            self.reset_streams_after(int.from_bytes(payload[:4]))

    def restore_window(self, received: int) -> None:
        self.received_since_update += received
        if self.received_since_update > MAX_WINDOW // 2:
            self.write(Frame.WINDOW_UPDATE, 0, 0, self.received_since_update.to_bytes(4))
            self.received_since_update = 0

    def apply_settings(self, settings: dict[int, int]) -> None:
        change = settings.get(INITIAL_WINDOW_SIZE, self.initial_send_window) - self.initial_send_window
        self.initial_send_window += change
        for stream in self.streams.values():
            stream.send_window += change
            stream.has_changed.set()
        self.write(Frame.SETTINGS, ACK, 0, b"")


class Http2Pool(Pool):
    """Spreads the clients over `size` connections, which run among `tasks`."""

    def __init__(self, dialer: Dialer, size: int, stream_window: int, tasks: Background) -> None:
        self.dialer, self.size, self.stream_window, self.tasks = dialer, size, stream_window, tasks
        self.connections: dict[int, Connection] = {}

    async def open(self, client: int, request: Request) -> Stream:
        connection = self.connections.get(client % self.size)
        if connection is None or connection.is_going_away:
            connection = self.connections[client % self.size] = Connection(self.dialer, self.stream_window)
            self.tasks.start(connection.run())
        return await connection.open(request)
