"""Blocking HTTP requests, and a client that retries through an outage."""

import json
import random
import ssl
import threading
import time
from collections.abc import Callable, Container, Mapping, Sequence
from contextlib import closing
from dataclasses import dataclass, field
from http.client import HTTPConnection, HTTPException, HTTPSConnection
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

from testkit.waiting import PATIENCE, Failure, expect


@dataclass(frozen=True)
class Reply:
    status: int
    # With names in lower case.
    headers: dict[str, str]
    body: bytes

    @property
    def offset(self) -> str:
        return self.headers["stream-next-offset"]

    @property
    def text(self) -> str:
        return self.body.decode()

    def json(self) -> Any:
        return json.loads(self.body)

    def __str__(self) -> str:
        return f"{self.status} {self.body[:1000].decode(errors='replace')}"


def send(connection: HTTPConnection, method: str, target: str, headers: Mapping[str, str], body: bytes) -> Reply:
    """Closes the connection and raises `Failure` if there is no complete response."""
    try:
        connection.request(method, target, body or None, headers)
        response = connection.getresponse()
        return Reply(response.status, {name.lower(): value for name, value in response.getheaders()}, response.read())
    except (OSError, HTTPException) as error:
        connection.close()
        raise Failure(f"{connection.host}:{connection.port}: {error!r}") from error


@dataclass
class Client:
    """Sends each request on a new connection, to one of the URLs that `urls` returns at that time."""

    urls: Callable[[], Sequence[str]]
    token: str
    ca: Path | None = None
    # A retry goes to a random node, so it also stands in for following a redirect.
    retried: Container[int] = (307, 429, 502, 503, 504)
    # Seconds: for one attempt, between two, and for all.
    timeout: float = 20
    retry_delay: float = 0.5
    patience: float = 3 * PATIENCE
    # Gets the outcome of each attempt of `call`.
    observe: Callable[[str], None] = field(default=lambda _: None)
    cancelled: threading.Event = field(default_factory=threading.Event)

    def attempt(self, method: str, target: str, headers: Mapping[str, str] | None = None, body: bytes = b"") -> Reply:
        """Raises `Failure` if there is no response."""
        urls = self.urls()
        expect(urls, "no node has an address")
        url = urlsplit(random.choice(urls))
        connection = HTTPConnection(url.netloc, timeout=self.timeout)
        if url.scheme == "https":
            tls = ssl.create_default_context(cafile=self.ca)
            connection = HTTPSConnection(url.netloc, timeout=self.timeout, context=tls)

        with closing(connection):
            return send(connection, method, target, {"authorization": f"Bearer {self.token}", **(headers or {})}, body)

    def call(self, method: str, target: str, headers: Mapping[str, str] | None = None, body: bytes = b"") -> Reply:
        """Retries until it succeeds, so the request must be safe to repeat."""
        deadline = time.monotonic() + self.patience
        while True:
            outcome: Reply | Failure
            try:
                outcome = self.attempt(method, target, headers, body)
            except Failure as failure:
                outcome = failure

            if isinstance(outcome, Reply) and outcome.status < 300:
                self.observe(str(outcome.status))
                return outcome

            self.observe(str(outcome))
            is_retried = isinstance(outcome, Failure) or outcome.status in self.retried
            if not is_retried or time.monotonic() > deadline or self.cancelled.wait(self.retry_delay):
                raise Failure(f"{method} {target} failed with {outcome}")

    def read(self, stream: str) -> bytes:
        reply = self.call("GET", f"{stream}?offset=-1")
        data = reply.body
        while "stream-up-to-date" not in reply.headers:
            reply = self.call("GET", f"{stream}?offset={reply.offset}")
            data += reply.body
        return data
