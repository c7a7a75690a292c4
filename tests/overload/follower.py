"""An SSE reader that checks what it gets, and resumes as the manual says."""

import asyncio
import base64
import json
from contextlib import closing

from behaviours import QUICK_READ, RETRY_AFTER, SLOW_READ, SLOW_READ_PAUSE, Tally, drain
from http1 import Http1Exchange, Http1Pool
from payloads import BINARY
from testkit.producer import Producer
from testkit.waiting import Failure
from wire import Request

MAX_RESPONSES = 100


class Follower:
    """Follows a stream of bytes, or of text without line breaks, until it has all of `expected`."""

    def __init__(self, number: int, stream: Producer, offset: str, expected: bytes, is_slow: bool) -> None:
        self.number, self.stream, self.expected, self.is_slow = number, stream, expected, is_slow
        # As of the last complete control event.
        self.offset, self.position = offset, 0
        # The data since then.
        self.unconfirmed = b""
        self.is_admitted = asyncio.Event()
        # Responses that the node ended or broke off.
        self.interruptions = 0

    @property
    def is_complete(self) -> bool:
        return self.position == len(self.expected)

    async def run(self, pool: Http1Pool, tally: Tally) -> None:
        for _ in range(MAX_RESPONSES):
            request = Request("GET", f"{self.stream.name}?offset={self.offset}&live=sse")
            try:
                with closing(await pool.open(self.number, request)) as exchange:
                    if await tally.status(exchange) == 200:
                        await self.follow(exchange)
                    else:
                        await drain(exchange)
            except OSError:
                tally.broken += 1

            if self.is_complete:
                return
            await asyncio.sleep(RETRY_AFTER)

    async def follow(self, exchange: Http1Exchange) -> None:
        self.is_admitted.set()
        self.unconfirmed = b""
        try:
            await self.read_events(exchange)
        except OSError:
            self.interruptions += 1
            raise
        if not self.is_complete:
            self.interruptions += 1

    async def read_events(self, exchange: Http1Exchange) -> None:
        text = bytearray()
        while not self.is_complete and (data := await exchange.read(SLOW_READ if self.is_slow else QUICK_READ)):
            searched = max(len(text) - 1, 0)
            text += data
            while (end := text.find(b"\n\n", searched)) >= 0:
                self.handle(bytes(text[:end]))
                del text[: end + 2]
                searched = 0

            if self.is_slow:
                await asyncio.sleep(SLOW_READ_PAUSE * len(data) / SLOW_READ)

    def handle(self, event: bytes) -> None:
        lines = (line.partition(b":") for line in event.split(b"\n"))
        fields = {name: value.removeprefix(b" ") for name, _, value in lines}
        if fields.get(b"event") == b"data":
            data = fields[b"data"]
            self.unconfirmed += base64.b64decode(data) if self.stream.content_type == BINARY else data
        elif fields.get(b"event") == b"control":
            if not self.expected.startswith(self.unconfirmed, self.position):
                raise Failure(f"an SSE reader got wrong data after byte {self.position}")
            self.position += len(self.unconfirmed)
            self.offset, self.unconfirmed = json.loads(fields[b"data"])["streamNextOffset"], b""
