"""Appends to several streams throughout a check, and compares them with what was acknowledged."""

import http.client
import random
import ssl
import threading
from collections.abc import Callable, Iterator, Mapping, Sequence
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import closing, contextmanager
from dataclasses import dataclass
from pathlib import Path
from urllib.parse import urlsplit

from checks import PATIENCE, Failure, eventually, expect

# A retry goes to a random node, so it also stands in for following a redirect.
RETRIED = (307, 429, 502, 503, 504)
TEXT = {"content-type": "text/plain"}
STREAMS = 6


@dataclass(frozen=True)
class Reply:
    status: int
    headers: http.client.HTTPMessage
    body: bytes


class Client:
    """Sends each request to one of the URLs that `urls` returns at that time."""

    def __init__(self, urls: Callable[[], Sequence[str]], token: str, ca: Path | None = None) -> None:
        self.urls = urls
        self.token = token
        self.tls = ssl.create_default_context(cafile=ca)

    def attempt(self, method: str, target: str, headers: Mapping[str, str] = TEXT, body: bytes = b"") -> Reply:
        """Raises `Failure` if there is no response."""
        urls = self.urls()
        expect(urls, "no node has an address")
        url = urlsplit(random.choice(urls))
        connection = http.client.HTTPConnection(url.netloc, timeout=20)
        if url.scheme == "https":
            connection = http.client.HTTPSConnection(url.netloc, timeout=20, context=self.tls)

        try:
            with closing(connection):
                connection.request(method, target, body, {"authorization": f"Bearer {self.token}", **headers})
                response = connection.getresponse()
                return Reply(response.status, response.headers, response.read())
        except (OSError, http.client.HTTPException) as error:
            raise Failure(f"{url.netloc}: {error!r}") from error

    def call(
        self,
        method: str,
        target: str,
        headers: Mapping[str, str] = TEXT,
        body: bytes = b"",
        cancelled: threading.Event | None = None,
    ) -> Reply:
        """Retries through an outage, so the request must be safe to repeat."""

        def final_reply() -> Reply:
            if cancelled and cancelled.is_set():
                raise InterruptedError
            reply = self.attempt(method, target, headers, body)
            expect(reply.status not in RETRIED, f"{reply.status} {reply.body!r}")
            return reply

        reply = eventually(f"{method} {target}", final_reply, 3 * PATIENCE)
        expect(reply.status < 300, f"{method} {target} got {reply.status} {reply.body!r}")
        return reply

    def read(self, stream: str) -> bytes:
        data = b""
        offset = "-1"
        while True:
            reply = self.call("GET", f"{stream}?offset={offset}")
            data += reply.body
            offset = reply.headers["stream-next-offset"]
            if "stream-up-to-date" in reply.headers:
                return data


class Producer:
    def __init__(self, client: Client, prefix: str) -> None:
        self.client = client
        self.acknowledged: dict[str, list[bytes]] = {f"{prefix}{number}": [] for number in range(STREAMS)}
        self.writers: list[Future[None]] = []
        self.finishing = threading.Event()
        self.cancelled = threading.Event()

    def write(self, stream: str) -> None:
        records = self.acknowledged[stream]
        self.client.call("PUT", stream, cancelled=self.cancelled)
        while not self.finishing.wait(0.25):
            record = f"{stream} {len(records)}\n".encode()
            headers = {**TEXT, "producer-id": "stage", "producer-epoch": "0", "producer-seq": str(len(records))}
            self.client.call("POST", stream, headers, record, self.cancelled)
            records.append(record)

    def advance(self) -> None:
        """Waits until every stream has acknowledged an append that was sent after this call."""
        goals = {stream: len(records) + 2 for stream, records in self.acknowledged.items()}

        def has_advanced() -> bool:
            return all(len(self.acknowledged[stream]) >= goal for stream, goal in goals.items())

        eventually("appends to every stream", lambda: has_advanced() or any(it.done() for it in self.writers))
        for writer in self.writers:
            if writer.done():
                writer.result()

    def verify(self) -> None:
        self.finishing.set()
        for writer in self.writers:
            writer.result()

        for stream, records in self.acknowledged.items():
            stored = self.client.read(stream)
            expect(stored == b"".join(records), f"{stream} acknowledged {len(records)} appends, but has {stored!r}")
        print(f"  {sum(map(len, self.acknowledged.values()))} appends read back exactly", flush=True)


@contextmanager
def producing(client: Client, prefix: str = "/app/load-") -> Iterator[Producer]:
    """Writes before, during and after the `with` block, and then reads everything back."""
    producer = Producer(client, prefix)
    with ThreadPoolExecutor(STREAMS) as threads:
        try:
            producer.writers = [threads.submit(producer.write, stream) for stream in producer.acknowledged]
            producer.advance()
            yield producer
            producer.advance()
            producer.verify()
        finally:
            producer.cancelled.set()
