"""The connections of batches and of httpx, against a server that sends scripted bytes."""

import asyncio
import json
import os
import re
import socket
import ssl
import subprocess
from collections import deque
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager, closing, contextmanager, suppress
from pathlib import Path

import httpx
import pytest
from headwater_client import AsyncHeadwater, HeadwaterError

from faults import MOVES_THE_CLOCK, NEVER, PATIENCE, fails_with, until

pytestmark = pytest.mark.anyio

HEAD = b"HTTP/1.1 200 OK\r\nContent-Type: application/x-ndjson\r\n"
FIRST = b'{"index":0,"status":204}\n'
SECOND = b'{"index":1,"status":204}\n'
WHOLE = HEAD + b"Content-Length: 50\r\n\r\n" + FIRST + SECOND
FIRST_CHUNK = HEAD + b"Transfer-Encoding: chunked\r\n\r\n19\r\n" + FIRST + b"\r\n"


class Server:
    def __init__(self, response: bytes, closes: bool = False) -> None:
        self.response = response
        self.closes = closes
        self.singles = 0
        self.batches: list[bytes] = []
        self.batch_connections: set[asyncio.StreamWriter] = set()

    @asynccontextmanager
    async def listening(self, tls: ssl.SSLContext | None = None) -> AsyncIterator[str]:
        async with asyncio.timeout(PATIENCE), await asyncio.start_server(self.serve, "127.0.0.1", ssl=tls) as server:
            yield f"{'https' if tls else 'http'}://127.0.0.1:{server.sockets[0].getsockname()[1]}"

    async def serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with closing(writer), suppress(asyncio.IncompleteReadError, ConnectionError):
            while not (self.closes and writer in self.batch_connections):
                head = await reader.readuntil(b"\r\n\r\n")
                await reader.readexactly(int(re.findall(rb"Content-Length: (\d+)", head)[0]))
                if b"/__ds/appends " in head:
                    self.batches.append(head)
                    self.batch_connections.add(writer)
                    writer.write(self.response)
                else:
                    self.singles += 1
                    writer.write(b"HTTP/1.1 204 No Content\r\n\r\n")


@pytest.fixture(autouse=True)
def no_proxies_or_timers(monkeypatch: pytest.MonkeyPatch) -> None:
    for name in list(os.environ):
        if name.lower().endswith("_proxy"):
            monkeypatch.delenv(name)
    monkeypatch.setattr("headwater_client._sender._SLOW_SECONDS", NEVER)
    monkeypatch.setattr("headwater_client._sender._FIRST_PAUSE", 0)
    monkeypatch.setattr("headwater_client._direct.IDLE_SECONDS", NEVER)


async def send_two_batches(url: str) -> None:
    async with AsyncHeadwater(url, token="secret", timeout=NEVER, retry_for=0) as streams:
        for number in range(2):
            await asyncio.gather(streams.append("/a", number), streams.append("/b", number))
            await asyncio.sleep(0.01)


@pytest.mark.parametrize(
    ("response", "closes", "connections", "singles"),
    [
        pytest.param(WHOLE, False, 1, 0, id="whole"),
        pytest.param(FIRST_CHUNK + b"19\r\n" + SECOND + b"\r\n0\r\n\r\n", False, 1, 0, id="chunked"),
        pytest.param(b"HTTP/1.1 103 Early Hints\r\n\r\n" + WHOLE, False, 1, 0, id="informational"),
        pytest.param(HEAD + b"\r\n" + FIRST + SECOND, True, 2, 0, id="without a length"),
        pytest.param(WHOLE, True, 2, 0, id="closed when idle"),
        pytest.param(WHOLE + WHOLE, False, 2, 0, id="unrequested response"),
        pytest.param(FIRST_CHUNK, True, 2, 2, id="cut"),
        pytest.param(b"", True, 2, 4, id="no response"),
        pytest.param(b"nonsense\r\n\r\n", False, 2, 4, id="not HTTP"),
    ],
)
async def test_only_a_clean_connection_is_reused(response: bytes, closes: bool, connections: int, singles: int) -> None:
    server = Server(response, closes)
    async with server.listening() as url:
        await send_two_batches(f"{url}/base")
    assert (len(server.batch_connections), server.singles) == (connections, singles)
    assert server.batches[0].startswith(b"POST /base/__ds/appends ")
    assert b"Authorization: Bearer secret\r\n" in server.batches[0]


@pytest.mark.parametrize("variable", ["HTTP_PROXY", "all_proxy"])
@pytest.mark.parametrize("is_exempt", [False, True])
async def test_proxy_variables_apply(monkeypatch: pytest.MonkeyPatch, variable: str, is_exempt: bool) -> None:
    node = Server(WHOLE)
    proxy = Server(WHOLE)
    async with node.listening() as url, proxy.listening() as proxy_url:
        monkeypatch.setenv(variable, proxy_url)
        monkeypatch.setenv("NO_PROXY", "one.test, 127.0.0.1" if is_exempt else "one.test")
        await send_two_batches(url)
    assert (len(node.batches), len(proxy.batches)) == ((2, 0) if is_exempt else (0, 2))


@pytest.fixture
def tls(tmp_path: Path) -> ssl.SSLContext:
    """A server's context, whose certificate is the file `cert`."""
    command = "openssl req -x509 -newkey ed25519 -nodes -keyout key -out cert -subj /CN=test -addext"
    subprocess.run([*command.split(), "subjectAltName=IP:127.0.0.1"], cwd=tmp_path, check=True)
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(tmp_path / "cert", tmp_path / "key")
    return context


async def test_the_certificate_is_verified(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path, tls: ssl.SSLContext
) -> None:
    server = Server(WHOLE)
    async with server.listening(tls) as url:
        with fails_with("unreachable"):
            await send_two_batches(url)
        assert not server.batches
        monkeypatch.setenv("SSL_CERT_FILE", str(tmp_path / "cert"))
        await send_two_batches(url)
    assert (len(server.batches), len(server.batch_connections), server.singles) == (2, 1, 0)


async def test_an_append_is_retried_after_a_damaged_tls_record(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path, tls: ssl.SSLContext
) -> None:
    retried: list[HeadwaterError] = []

    class Damaging(Server):
        async def serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
            if retried:
                return await super().serve(reader, writer)
            with closing(writer), suppress(OSError):
                await reader.readuntil(b"[1]")
                os.write(writer.get_extra_info("socket").fileno(), b"not a record")
                await reader.read()

    monkeypatch.setenv("SSL_CERT_FILE", str(tmp_path / "cert"))
    server = Damaging(WHOLE)
    async with server.listening(tls) as url, AsyncHeadwater(url, timeout=NEVER, on_retry=retried.append) as streams:
        await streams.append("/a", 1)
    assert ([error.code for error in retried], server.singles) == (["unreachable"], 1)


async def test_httpx_takes_over_after_an_unexpected_error(
    monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    def refuse(*arguments: object) -> None:
        raise TypeError("unexpected keyword")

    monkeypatch.setattr("headwater_client._direct.Direct._connect", refuse)
    server = Server(WHOLE)
    async with server.listening() as url, AsyncHeadwater(url, timeout=NEVER, retry_for=0) as streams:
        await asyncio.gather(streams.append("/a", 1), streams.append("/b", 1))
    assert (server.singles, len(server.batches)) == (2, 0)
    [warning] = caplog.messages
    assert warning.endswith("TypeError: unexpected keyword")


@contextmanager
def dead_node(host: str = "127.0.0.1", port: int = 0) -> Iterator[str]:
    """Linux drops the handshakes of a listener whose queue is full."""
    with socket.create_server((host, port), backlog=0) as listener, socket.create_connection(listener.getsockname()):
        yield f"http://{host}:{listener.getsockname()[1]}"


async def test_each_address_of_a_host_is_tried(monkeypatch: pytest.MonkeyPatch) -> None:
    async def resolve(host: str, port: int) -> deque[str]:
        # These hang, refuse and accept.
        return deque(["127.0.0.2", "127.0.0.3", "127.0.0.1"])

    monkeypatch.setattr("headwater_client._direct._resolve", resolve)
    server = Server(WHOLE)
    async with server.listening() as url:
        with dead_node("127.0.0.2", httpx.URL(url).port or 0):
            await send_two_batches(url.replace("127.0.0.1", "localhost"))
    assert (len(server.batches), server.singles) == (2, 0)


async def test_a_dead_node_is_left_after_one_connect_timeout(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("headwater_client._connection._CONNECT_TIMEOUT", 0.05)
    retried: list[HeadwaterError] = []
    async with Server(WHOLE).listening() as url:
        with dead_node() as dead:
            async with AsyncHeadwater([dead, url], timeout=NEVER, on_retry=retried.append) as streams:
                await streams.append("/a", 1)
    assert [error.code for error in retried] == ["unreachable"]


@pytest.mark.parametrize("delay", [0, None], ids=["direct", "httpx"])
@MOVES_THE_CLOCK
async def test_a_slow_event_loop_causes_no_timeout(monkeypatch: pytest.MonkeyPatch, delay: float | None) -> None:
    """Each turn seems to take 2 s. The server shares the loop, so the machine's speed does not matter."""
    monkeypatch.setattr("headwater_client._sender._SLOW_SECONDS", 0.5)
    loop = asyncio.get_running_loop()
    clock = loop.time
    turns = 0

    async def count_turns() -> None:
        nonlocal turns
        while True:
            turns += 1
            await asyncio.sleep(0)

    server = Server(WHOLE)
    async with (
        await asyncio.start_server(server.serve, "127.0.0.1") as listener,
        AsyncHeadwater(
            f"http://127.0.0.1:{listener.sockets[0].getsockname()[1]}", retry_for=0, batch_delay=delay
        ) as streams,
    ):
        counter = asyncio.create_task(count_turns())
        monkeypatch.setattr(loop, "time", lambda: clock() + 2 * turns)
        await asyncio.gather(streams.append("/a", 1), streams.append("/b", 1))
        await streams.append("/a", 2)
        counter.cancel()
    assert (len(server.batches), server.singles) == ((0, 3) if delay is None else (1, 1))


# Some proxies add this encoding, which must have no effect.
EVENTS = b"HTTP/1.1 200 OK\r\nContent-Type: text/event-stream\r\nContent-Encoding: identity\r\n\r\n"


def event(message: object, offset: int, is_last: bool = False) -> bytes:
    control = json.dumps({"streamNextOffset": str(offset), "streamClosed": is_last})
    return f"event: data\ndata:{json.dumps([message])}\n\nevent: control\ndata:{control}\n\n".encode()


async def test_a_slow_consumer_pauses_its_socket() -> None:
    """The 64 MB exceed the kernel's buffers."""
    count = 640
    sent = 0

    async def flood(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        nonlocal sent
        with closing(writer):
            await reader.readuntil(b"\r\n\r\n")
            writer.write(EVENTS)
            for sent in range(1, count + 1):
                writer.write(event([sent, "x" * 100_000], sent, sent == count))
                await writer.drain()

    async with await asyncio.start_server(flood, "127.0.0.1") as server:
        url = f"http://127.0.0.1:{server.sockets[0].getsockname()[1]}"
        async with AsyncHeadwater(url, timeout=NEVER, retry_for=0) as streams:
            numbers = []
            async for number, _ in streams.read("/a"):
                numbers.append(number)
                if number == 1:
                    for _ in range(5000):
                        await asyncio.sleep(0)
                    assert sent < count
    assert numbers == list(range(1, count + 1))


@pytest.mark.parametrize("has_own_http", [False, True])
async def test_a_cancel_leaks_no_connection(has_own_http: bool) -> None:
    """Cancels at each turn of the event loop, from the arrival of the response until the call has ended."""
    connections: set[asyncio.StreamWriter] = set()
    responded = asyncio.Event()

    async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        connections.add(writer)
        with closing(writer), suppress(asyncio.IncompleteReadError, ConnectionError):
            while await reader.readuntil(b"\r\n\r\n"):
                writer.write(b"HTTP/1.1 204 No Content\r\n\r\n")
                responded.set()
        connections.remove(writer)

    async with asyncio.timeout(PATIENCE), await asyncio.start_server(serve, "127.0.0.1") as server:
        url = f"http://127.0.0.1:{server.sockets[0].getsockname()[1]}"
        async with httpx.AsyncClient() as http, AsyncHeadwater(url, http=http if has_own_http else None) as streams:
            for turns in range(30):
                responded.clear()
                call = asyncio.create_task(streams.delete("/a"))
                await responded.wait()
                for _ in range(turns):
                    await asyncio.sleep(0)
                call.cancel()
                await asyncio.wait([call])
            assert not call.cancelled()
            await until(lambda: len(connections) <= 1)
