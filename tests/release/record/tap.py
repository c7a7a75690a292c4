"""A TCP proxy in front of a peer listener that decodes the HTTP/2 exchanges passing through it."""

import contextlib
import socket
import threading
from dataclasses import dataclass, field

from header_block import Decoder
from node import Node

PREFACE_LENGTH = 24
DATA, HEADERS = 0, 1
END_STREAM, END_HEADERS = 1, 4


@dataclass
class Message:
    headers: dict[str, str] = field(default_factory=dict)
    body: bytes = b""


@dataclass
class Exchange:
    request: Message = field(default_factory=Message)
    response: Message = field(default_factory=Message)

    @property
    def path(self) -> str:
        return self.request.headers[":path"]


class Tap:
    """Collects the exchanges that a node serves, in order of completion. With `is_cut`, it drops them."""

    def __init__(self, node: Node) -> None:
        self.exchanges: list[Exchange] = []
        self.is_cut = False
        self.target = node.sockets["peer"].getsockname()
        self.listener = socket.create_server(("127.0.0.1", 0))
        node.flags.append(f"--advertise-peer=127.0.0.1:{self.listener.getsockname()[1]}")
        threading.Thread(target=self.accept, daemon=True).start()

    def accept(self) -> None:
        while True:
            client, _ = self.listener.accept()
            if self.is_cut:
                client.close()
                continue
            try:
                server = socket.create_connection(self.target)
            except ConnectionError:
                client.close()
                continue
            streams: dict[int, Exchange] = {}
            for args in ((client, server, streams, True), (server, client, streams, False)):
                threading.Thread(target=self.relay, args=args, daemon=True).start()

    def relay(
        self, source: socket.socket, sink: socket.socket, streams: dict[int, Exchange], inbound: bool
    ) -> None:
        decoder = Decoder()
        with contextlib.suppress(OSError), source.makefile("rb") as reader:
            sink.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            if inbound:
                sink.sendall(reader.read(PREFACE_LENGTH))
            while len(head := reader.read(9)) == 9 and not self.is_cut:
                payload = reader.read(int.from_bytes(head[:3]))
                kind, flags = head[3:5]
                if kind in (DATA, HEADERS):
                    exchange = streams.setdefault(int.from_bytes(head[5:]), Exchange())
                    message = exchange.request if inbound else exchange.response
                    if kind == HEADERS:
                        assert flags & ~END_STREAM == END_HEADERS, "unsupported HEADERS frame"
                        message.headers.update(decoder.decode(payload))
                    else:
                        message.body += payload
                    # A channel of forwarded appends stays open.
                    is_batch = kind == DATA and exchange.request.headers[":method"] == "HEADWATER-APPENDS"
                    if not inbound and (flags & END_STREAM or is_batch):
                        self.exchanges.append(exchange)
                sink.sendall(head + payload)
        with contextlib.suppress(OSError):
            sink.shutdown(socket.SHUT_RDWR)
