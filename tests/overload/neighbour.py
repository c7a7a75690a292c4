"""The client that an overload must not lock out.

It expects what docs/limits.md promises: small appends and catch-up reads keep working on accepted connections. So it
connects and creates its stream before the load, and does not read live.
"""

import random
import threading
import time

from caller import Caller
from testkit.producer import Producer
from testkit.waiting import Failure

PAUSE = 0.1
MAX_ROUNDS = 2_000


class Neighbour:
    def __init__(self, writer: Caller, reader: Caller) -> None:
        self.writer, self.reader = writer, reader
        self.producer = Producer(writer, "/neighbour", "application/octet-stream")
        self.offset = self.producer.tail
        self.written = b""
        self.rounds = 0
        self.slowest_round = 0.0
        self.failure: str | None = None
        self.should_stop = threading.Event()
        self.write_and_read()

    def read_from(self, offset: str) -> tuple[bytes, str]:
        """Reads up to the tail, and returns its offset too."""
        data = b""
        for _ in range(MAX_ROUNDS):
            reply = self.reader.call("GET", f"{self.producer.name}?offset={offset}")
            data, offset = data + reply.body, reply.offset
            if "stream-up-to-date" in reply.headers:
                return data, offset
        raise Failure("its reads do not reach the tail")

    def write_and_read(self) -> None:
        message = random.Random(len(self.written)).randbytes(200)
        self.producer.append(message)
        self.written += message

        data, self.offset = self.read_from(self.offset)
        if data != message:
            raise Failure(f"it read {len(data)} bytes that differ from the {len(message)} that it appended")

    def run(self) -> None:
        """Notes a failure instead of raising it, so that the case still measures the memory."""
        try:
            while self.rounds < MAX_ROUNDS and not self.should_stop.wait(PAUSE):
                began = time.monotonic()
                self.write_and_read()
                self.slowest_round = max(self.slowest_round, time.monotonic() - began)
                self.rounds += 1

            if self.read_from("-1")[0] != self.written:
                raise Failure("its stream differs from what it appended")
        except Failure as failure:
            self.failure = str(failure)

    def __str__(self) -> str:
        retries = self.writer.retries + self.reader.retries
        reconnects = self.writer.connects + self.reader.connects - 2
        outcome = "FAILED after" if self.failure else "ok,"
        counts = f"{self.rounds} rounds, {retries} retries, {reconnects} reconnects"
        return f"{outcome} {counts}, slowest {self.slowest_round:.1f} s"
