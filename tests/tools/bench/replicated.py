"""Three nodes with the WAL in a replicated PostgreSQL, beside three of Ursula."""

import asyncio
import json
import time
from collections.abc import AsyncIterator

import load
import ursula
from bucket import Bucket
from database import Database
from s3 import Writer
from servers import Server
from settings import Row, Settings, medians, show
from wal_store import responses, three_nodes

NAMESPACE = "responses"


async def start(name: str, bucket: Bucket, settings: Settings) -> list[Server]:
    await bucket.start()
    if name == "ursula":
        return await ursula.cluster(bucket, NAMESPACE)
    database = Database(bucket)
    await database.start()
    await database.add_standby()
    return await three_nodes(bucket, settings, f"--wal-store={database.url}")


async def append_rate(node: Server, settings: Settings) -> float:
    options = [f"--url={node.url}/{NAMESPACE}/", "--duration=3s", "--no-baseline", "--json"]
    rows = json.loads(await load.output(settings.binary, "bench", *options))["rows"]
    [row] = [row for row in rows if row["what"] == "append"]
    if row["errors"]:
        raise RuntimeError(f"{row['errors']} appends to {node.url} failed")
    return float(row["per_second"])


async def pause_after_kill(nodes: list[Server]) -> float:
    """The longest pause on 12 streams, when the owner of the first is killed."""
    writers = [Writer(nodes, f"/{NAMESPACE}/pause-{number}") for number in range(12)]
    async with load.session() as http, asyncio.timeout(60):
        await asyncio.gather(*(http.put(writer.url) for writer in writers))
        tasks = [asyncio.create_task(writer.run(http)) for writer in writers]
        await asyncio.sleep(1)
        next(node for node in nodes if writers[0].url.startswith(node.url)).kill()
        resumed = time.monotonic() + 1
        while any(writer.last_success < resumed for writer in writers):
            await asyncio.sleep(0.05)
        for task in tasks:
            task.cancel()
        for writer in writers:
            await writer.verify(http)
    return max(writer.longest_gap for writer in writers)


async def beside_ursula(settings: Settings) -> AsyncIterator[Row]:
    """Fresh clusters take turns."""
    runs: dict[str, list[Row]] = {"headwater": [], "ursula": []}
    for number in range(settings.repetitions(3)):
        for name in sorted(runs, reverse=number % 2 == 1):
            with Bucket() as bucket:
                nodes = await start(name, bucket, settings)
                row = await responses(nodes, settings.seconds or 4)
                row["rate"] = await append_rate(nodes[0], settings)
                row["pause_s"] = await pause_after_kill(nodes)
            show(f"  {name}", row)
            runs[name].append(row)
    yield medians(runs)
