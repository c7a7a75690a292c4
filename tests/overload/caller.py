"""A well-behaved client. It blocks, and runs on a thread of its own so that it does not queue behind the load."""

import http.client
import ssl
import threading
import time
from collections.abc import Mapping

from testkit.client import Reply, send
from testkit.waiting import Failure
from wire import LOOPBACK

RETRIED = (429, 502, 503)


class Caller:
    """Keeps one connection open. It retries a request for `patience` seconds, or until `is_over` is set."""

    def __init__(self, port: int, is_over: threading.Event, patience: int, tls: ssl.SSLContext | None = None) -> None:
        self.connection = (
            http.client.HTTPSConnection(LOOPBACK, port, timeout=patience, context=tls)
            if tls
            else http.client.HTTPConnection(LOOPBACK, port, timeout=patience)
        )
        self.is_over, self.patience = is_over, patience
        self.retries = self.connects = 0

    def close(self) -> None:
        self.connection.close()

    def attempt(self, method: str, target: str, headers: Mapping[str, str], body: bytes) -> Reply | str:
        """Returns the cause if the connection breaks."""
        if self.connection.sock is None:
            self.connects += 1
        try:
            return send(self.connection, method, target, headers, body)
        except Failure as failure:
            return str(failure)

    def call(self, method: str, target: str, headers: Mapping[str, str] | None = None, body: bytes = b"") -> Reply:
        """Retries as docs/errors.md says, so the request must be safe to repeat."""
        deadline = time.monotonic() + self.patience
        while True:
            reply = self.attempt(method, target, headers or {}, body)
            if isinstance(reply, Reply) and reply.status < 300:
                return reply

            is_retried = isinstance(reply, str) or reply.status in RETRIED
            delay = 0.2 if isinstance(reply, str) else float(reply.headers.get("retry-after", 0.2))
            if not is_retried or time.monotonic() + delay > deadline or self.is_over.wait(delay):
                raise Failure(f"{method} {target[:40]} failed with {reply}")
            self.retries += 1
