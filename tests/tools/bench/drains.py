"""How long a node takes to give its open streams away."""

import asyncio
import time
from collections.abc import AsyncIterator
from pathlib import Path

import aiohttp
import load
from bucket import Bucket
from s3 import RECORD, create
from servers import Server
from settings import Row, Settings, medians

RATE = 500
# A prime.
STRIDE = 7919


async def drain(node: Server) -> float:
    """Returns the seconds until the node is empty."""
    url = f"{node.admin}/admin/nodes/1"
    started = time.monotonic()
    async with aiohttp.ClientSession(raise_for_status=True) as http, asyncio.timeout(60):
        await http.post(url, json={"draining": True})
        while not (await (await http.get(url)).json())["drain"]["done"]:
            await asyncio.sleep(0.02)
    return time.monotonic() - started


async def drain_under_load(binary: Path, streams: int) -> Row:
    """The streams get appends in turn, so that transfers have to wait for commits."""
    with Bucket() as bucket:
        await bucket.start()
        [node] = await bucket.cluster(binary, 1)
        urls = await create(node, streams)
        appends = [0] * streams
        limit = asyncio.Semaphore(200)

        async def append(number: int) -> None:
            # Streams move in the order of their creation, which the appends must not follow.
            index = number * STRIDE % streams
            await http.post(urls[index], data=RECORD)
            appends[index] += 1

        async def open_stream(number: int) -> None:
            async with limit:
                await append(number)

        async with load.session() as http:
            await asyncio.gather(*map(open_stream, range(streams)))
            for number in 2, 3:
                await bucket.join(binary, number, node).ready()

            writing = asyncio.create_task(load.paced(RATE, 7, append))
            # A node gets streams once it has reported its load.
            await asyncio.sleep(3)
            seconds = await drain(node)
            latencies = await writing

            for url, count in list(zip(urls, appends, strict=True))[::50]:
                response = await http.get(url)
                if await response.read() != count * RECORD or str(response.url) == url:
                    raise RuntimeError(f"{url} has not moved with its data")
        return {"s": seconds, "slowest_append_ms": max(latencies)}


async def open_streams(settings: Settings) -> AsyncIterator[Row]:
    streams = settings.streams or 2000
    builds = {"headwater": settings.binary} | ({"baseline": settings.baseline} if settings.baseline else {})
    runs: dict[str, list[Row]] = {name: [] for name in builds}
    for _ in range(settings.repetitions(3)):
        for name, binary in builds.items():
            runs[name].append(await drain_under_load(binary, streams))

    row = medians(runs)
    ratio = {"baseline_ratio": row["headwater_s"] / row["baseline_s"]} if settings.baseline else {}
    yield {"streams": streams} | ratio | row
