"""Appends of 1 MiB to one node on a local disk, beside ElectricSQL's server."""

import asyncio
from collections.abc import AsyncIterator
from functools import partial
from statistics import median, quantiles
from time import monotonic

import load
from disk import compare
from servers import Server
from settings import MIB, Row, Settings

STREAMS = 64
WARM_UP_SECONDS = 2
SMALL_INTERVAL_SECONDS = 0.01


async def append_large(server: Server, connections: int, seconds: int) -> Row:
    return await load.wrk(server.url, connections, STREAMS, seconds, kibibytes=1024)


async def appends(settings: Settings) -> AsyncIterator[Row]:
    """The rate, and the bytes that are written to the disk for each appended one."""

    async def workload(connections: int, server: Server) -> Row:
        await load.create(server.url, STREAMS)
        await append_large(server, connections, WARM_UP_SECONDS)

        cpu_before = server.cpu_seconds()
        written_before = server.written_bytes()
        row = await append_large(server, connections, settings.seconds or 3)
        requests = row.pop("requests")
        row["cpu_us"] = (server.cpu_seconds() - cpu_before) * 1e6 / requests
        row["written"] = (server.written_bytes() - written_before) / (requests * MIB)
        return row

    for connections in filter(settings.selects, (1, 8)):
        yield {"connections": connections} | await compare(settings, "rate", partial(workload, connections))


async def small_beside_large(settings: Settings) -> AsyncIterator[Row]:
    """The latency of small appends to one stream, while 8 connections send large ones to others."""

    async def workload(server: Server) -> Row:
        await load.create(server.url, STREAMS)
        latencies_ms = []
        async with load.session() as http:
            await http.put(f"{server.url}/small")
            large = asyncio.create_task(append_large(server, 8, WARM_UP_SECONDS + (settings.seconds or 5)))
            await asyncio.sleep(WARM_UP_SECONDS)

            while not large.done():
                start = monotonic()
                await http.post(f"{server.url}/small", data=b"token")
                latencies_ms.append(1000 * (monotonic() - start))
                await asyncio.sleep(SMALL_INTERVAL_SECONDS)

        p99_ms = quantiles(latencies_ms, n=100, method="inclusive")[-1]
        return {"p50_ms": median(latencies_ms), "p99_ms": p99_ms, "large_rate": large.result()["rate"]}

    yield await compare(settings, "p50_ms", workload)
