"""The connections that carry batches without httpx, against a server that sends scripted bytes."""

import asyncio
import os
import re
import ssl
import subprocess
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, closing, suppress
from pathlib import Path

import pytest
from headwater_client import AsyncHeadwater

from faults import NEVER, PATIENCE, fails_with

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
        async with asyncio.timeout(PATIENCE), await asyncio.start_server(self._serve, "127.0.0.1", ssl=tls) as server:
            yield f"{'https' if tls else 'http'}://127.0.0.1:{server.sockets[0].getsockname()[1]}"

    async def _serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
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


async def test_the_certificate_is_verified(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    command = "openssl req -x509 -newkey ed25519 -nodes -keyout key -out cert -subj /CN=test -addext"
    arguments = [*command.split(), "subjectAltName=IP:127.0.0.1"]
    await asyncio.to_thread(subprocess.run, arguments, cwd=tmp_path, check=True)
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(tmp_path / "cert", tmp_path / "key")
    server = Server(WHOLE)
    async with server.listening(tls) as url:
        with fails_with("unreachable"):
            await send_two_batches(url)
        assert not server.batches
        monkeypatch.setenv("SSL_CERT_FILE", str(tmp_path / "cert"))
        await send_two_batches(url)
    assert (len(server.batches), len(server.batch_connections), server.singles) == (2, 1, 0)
