"""Appends 1, 2, 3, ... to a stream and prints what it reads back, until Ctrl-C.

Kill any node meanwhile: the output pauses, and continues without a gap or a duplicate.

Usage: python failover.py [NODE_URL...]
"""

import itertools
import sys
import threading
import time
import uuid
from collections.abc import Iterator
from contextlib import contextmanager, suppress

import httpx
from durable_streams import DurableStream, DurableStreamError, HeadersLike, stream

NODES = sys.argv[1:] or [f"http://127.0.0.1:{port}" for port in (4437, 4438, 4439)]
PATH = "/examples/python"
JSON = "application/json"
# Longer than an SSE response lasts. A machine that loses power does not close its connections.
TIMEOUT = 90.0

# httpx does not follow redirects by default.
client = httpx.Client(follow_redirects=True)


class Cluster:
    """Uses one node until a request fails, and then the next."""

    def __init__(self) -> None:
        self.urls = itertools.cycle(node.rstrip("/") + PATH for node in NODES)
        self.url = next(self.urls)

    @contextmanager
    def attempt(self) -> Iterator[str]:
        """Yields the stream's URL, and suppresses the errors that are worth a retry."""
        try:
            yield self.url
        except (httpx.NetworkError, httpx.TimeoutException, httpx.RemoteProtocolError, DurableStreamError) as error:
            if isinstance(error, DurableStreamError) and error.status not in (429, 500, 502, 503, 504):
                raise
            print(f"retrying: {self.url}: {error}", file=sys.stderr)
            self.url = next(self.urls)
            time.sleep(0.5)


def create() -> str:
    """Creates the stream unless it exists, and returns the offset of its end."""
    cluster = Cluster()
    while True:
        with cluster.attempt() as url:
            return DurableStream.create(url, content_type=JSON, client=client).head().offset or "-1"


def write() -> None:
    """The producer headers make a retry safe: the node stores each sequence number once."""
    cluster, producer, sequence = Cluster(), str(uuid.uuid4()), 0
    while True:
        headers: HeadersLike = {"Producer-Id": producer, "Producer-Epoch": "0", "Producer-Seq": str(sequence)}
        with cluster.attempt() as url:
            DurableStream(url, content_type=JSON, headers=headers, client=client).append(sequence + 1)
            sequence += 1
            time.sleep(0.2)


def read(offset: str) -> None:
    """The client stops silently when an SSE response ends, as each does after a minute. So keep the offset and loop."""
    cluster = Cluster()
    while True:
        with cluster.attempt() as url, stream(url, offset=offset, live="sse", client=client, timeout=TIMEOUT) as sse:
            for event in sse.iter_events(mode="json"):
                for number in event.data:
                    print(number, flush=True)
                offset = event.next_offset


if __name__ == "__main__":
    with suppress(KeyboardInterrupt):
        threading.Thread(target=read, args=(create(),), daemon=True).start()
        write()
