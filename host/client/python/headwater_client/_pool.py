"""Lends an httpx client to each request in progress.

The pool within one httpx client takes quadratic time in its connections, which makes 50 concurrent replies lag by a
second. Its limit would also let live reads block writes.
"""

import asyncio
import time
from collections import deque
from collections.abc import AsyncIterator

import httpx

IDLE_SECONDS = 5.0


class Pool:
    def __init__(self, shared: httpx.AsyncClient | None) -> None:
        """With `shared`, every request gets that client, and its owner closes it."""
        self._shared = shared
        # Loading the CAs takes far longer than making a client.
        self.tls = None if shared else httpx.create_ssl_context()
        self._clients: set[httpx.AsyncClient] = set()
        self._idle: deque[tuple[httpx.AsyncClient, float]] = deque()
        self._is_closed = False

    def acquire(self) -> httpx.AsyncClient:
        if self._is_closed:
            raise RuntimeError("cannot send a request: the client is closed")
        if self._shared is not None:
            return self._shared
        if self._idle:
            return self._idle.pop()[0]
        client = httpx.AsyncClient(verify=self.tls or True)
        self._clients.add(client)
        return client

    def protect(self, response: httpx.Response) -> None:
        """A shared client cannot be discarded, so the close of its responses must not be interrupted."""
        if self._shared is not None and isinstance(response.stream, httpx.AsyncByteStream):
            response.stream = _ShieldedClose(response.stream)

    async def release(self, client: httpx.AsyncClient) -> None:
        if client not in self._clients:
            return
        task = asyncio.current_task()
        if task is not None and task.cancelling():
            await self.discard(client)
            return

        self._idle.append((client, time.monotonic()))
        oldest, idle_since = self._idle[0]
        if time.monotonic() - idle_since > IDLE_SECONDS:
            self._idle.popleft()
            await self.discard(oldest)

    async def discard(self, client: httpx.AsyncClient) -> None:
        """If a request is cancelled as it connects or ends, httpx neither reuses nor closes that connection."""
        if client in self._clients:
            self._clients.remove(client)
            await client.aclose()

    async def aclose(self) -> None:
        self._is_closed = True
        while self._clients:
            await self._clients.pop().aclose()


class _ShieldedClose(httpx.AsyncByteStream):
    """httpcore shields its close from the cancellations of anyio, but not from those of asyncio."""

    def __init__(self, stream: httpx.AsyncByteStream) -> None:
        self._stream = stream

    def __aiter__(self) -> AsyncIterator[bytes]:
        return aiter(self._stream)

    async def aclose(self) -> None:
        await asyncio.shield(self._stream.aclose())
