"""An idempotent producer, and a load of them whose streams are compared with what was acknowledged."""

import itertools
import threading
import time
from collections.abc import Iterable, Iterator, Mapping
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from dataclasses import replace
from typing import Protocol, Self

from testkit.client import Client, Reply
from testkit.waiting import eventually, expect


class Retrying(Protocol):
    def call(self, method: str, target: str, headers: Mapping[str, str], body: bytes = b"") -> Reply: ...


class Producer:
    """Creates a stream, and appends to it exactly once."""

    def __init__(self, client: Retrying, name: str, content_type: str) -> None:
        self.client, self.name, self.content_type = client, name, content_type
        self.sequence = 0
        self.tail = client.call("PUT", name, {"content-type": content_type}).offset

    def append(self, data: bytes) -> None:
        headers = {
            "content-type": self.content_type,
            "producer-id": "test",
            "producer-epoch": "0",
            "producer-seq": str(self.sequence),
        }
        reply = self.client.call("POST", self.name, headers, data)
        self.sequence += 1
        self.tail = reply.headers.get("stream-next-offset", self.tail)


def record(stream: str, number: int) -> bytes:
    return f"{stream} {number}\n".encode()


class Writers:
    """During a `with` block, a thread for each stream appends to it, with pauses of `interval` seconds."""

    def __init__(self, client: Client, streams: Iterable[str], interval: float) -> None:
        self.client, self.interval = client, interval
        # The time of each acknowledgement.
        self.acknowledged: dict[str, list[float]] = {stream: [] for stream in streams}
        self.finishing = threading.Event()

    def __enter__(self) -> Self:
        threads = ThreadPoolExecutor(len(self.acknowledged))
        self.cancellable = replace(self.client, cancelled=threading.Event())
        self.results = [threads.submit(self.write, stream) for stream in self.acknowledged]
        threads.shutdown(wait=False)
        return self

    def __exit__(self, *_: object) -> None:
        self.finishing.set()
        self.cancellable.cancelled.set()

    def write(self, stream: str) -> None:
        producer = Producer(self.cancellable, stream, "text/plain")
        while not self.finishing.wait(self.interval):
            producer.append(record(stream, producer.sequence))
            self.acknowledged[stream].append(time.monotonic())

    def advance(self) -> None:
        """Waits until every stream has acknowledged an append that was sent after this call."""
        goals = {stream: len(times) + 2 for stream, times in self.acknowledged.items()}

        def has_advanced() -> bool:
            return all(len(self.acknowledged[stream]) >= goal for stream, goal in goals.items())

        eventually("appends to every stream", lambda: has_advanced() or any(it.done() for it in self.results))
        for result in self.results:
            if result.done():
                result.result()

    def finish(self) -> None:
        """Waits for the last appends."""
        self.finishing.set()
        for result in self.results:
            result.result()

    def pause(self, since: float) -> float:
        """A stream's longest time without an acknowledgement that ended after `since`, or still lasts."""
        gaps = (itertools.pairwise([*times, time.monotonic()]) for times in self.acknowledged.values())
        return max(end - start for start, end in itertools.chain(*gaps) if end > since)

    def verify(self) -> int:
        """Checks that the streams have each acknowledged append once and in order. Returns their number."""
        for stream, times in self.acknowledged.items():
            stored = self.client.read(stream)
            expected = b"".join(record(stream, number) for number in range(len(times)))
            expect(stored == expected, f"{stream} acknowledged {len(times)} appends, but has {stored!r}")
        return sum(map(len, self.acknowledged.values()))


@contextmanager
def producing(client: Client) -> Iterator[Writers]:
    """Writes to six streams before, during and after the `with` block, and then reads everything back."""
    with Writers(client, [f"/app/load-{number}" for number in range(6)], 0.25) as writers:
        writers.advance()
        yield writers
        writers.advance()
        writers.finish()
    print(f"  {writers.verify()} appends read back exactly", flush=True)
