"""What an append of many small chunks costs, beside ElectricSQL's server."""

import asyncio
from collections.abc import AsyncIterator
from statistics import median
from urllib.parse import urlsplit

import load
from servers import Server, Testbed
from settings import Row, Settings

CHUNK = b"x" * 64
APPENDS_PER_ROUND = 10


def chunked_append(host: str, path: str, chunks: int) -> bytes:
    head = (
        f"POST {path} HTTP/1.1\r\nhost: {host}\r\n"
        "content-type: application/octet-stream\r\ntransfer-encoding: chunked\r\n\r\n"
    )
    return head.encode() + b"%x\r\n%b\r\n" % (len(CHUNK), CHUNK) * chunks + b"0\r\n\r\n"


async def append_cpu_us(server: Server, path: str, chunks: int) -> float:
    """The CPU time of one append. Each is sent in one write, so that the server never waits for the client."""
    address = urlsplit(server.url)
    request = chunked_append(address.netloc, path, chunks)
    reader, writer = await asyncio.open_connection(address.hostname, address.port)

    before = server.cpu_seconds()
    for _ in range(APPENDS_PER_ROUND):
        writer.write(request)
        head = await asyncio.wait_for(reader.readuntil(b"\r\n\r\n"), 10)
        if not head.startswith(b"HTTP/1.1 204"):
            raise RuntimeError(f"an append to {server.url} failed: {head!r}")
    seconds = server.cpu_seconds() - before

    writer.close()
    await writer.wait_closed()
    return seconds * 1e6 / APPENDS_PER_ROUND


async def compare(node: Server, electric: Server, chunks: int, rounds: int) -> Row:
    path = f"/s{chunks}"
    async with load.session() as http:
        for server in node, electric:
            await http.put(server.url + path)
            await append_cpu_us(server, path, chunks)

    our_rounds: list[float] = []
    their_rounds: list[float] = []
    for _ in range(rounds):
        our_rounds.append(await append_cpu_us(node, path, chunks))
        their_rounds.append(await append_cpu_us(electric, path, chunks))

    ours = median(our_rounds)
    theirs = median(their_rounds)
    return {"chunks": chunks, "ratio": ours / theirs, "headwater_cpu_us": ours, "electric_cpu_us": theirs}


async def appends(settings: Settings) -> AsyncIterator[Row]:
    with Testbed() as testbed:
        [node] = await testbed.cluster(settings.binary, 1)
        electric = await testbed.electric()
        for chunks in filter(settings.selects, (160, 16_000)):
            yield await compare(node, electric, chunks, settings.repetitions(9))
