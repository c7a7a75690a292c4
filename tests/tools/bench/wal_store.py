"""Appends and a new stream's first token, with the WAL in each kind of store."""

import asyncio
from collections.abc import AsyncIterator
from dataclasses import replace
from statistics import median

import disk
import load
from bucket import DELAY_MS, Bucket
from database import Database
from servers import Server, Testbed
from settings import HERE, Row, Settings, show

CONNECTIONS = STREAMS = 64
COUNTED_FLUSH_MS = 50


async def responses(
    servers: list[Server], seconds: int, tokens: int = 20, writers: int = 1
) -> Row:
    urls = [server.url for server in servers]
    return await load.measure("node", HERE / "responses.mjs", seconds, tokens, writers, *urls)


async def three_nodes(bucket: Bucket, settings: Settings, *flags: str) -> list[Server]:
    nodes = await bucket.cluster(settings.binary, 3, *flags)
    # A node gets streams once it has reported its load.
    await asyncio.sleep(1)
    return nodes


async def database_latency(settings: Settings) -> AsyncIterator[Row]:
    with Bucket() as bucket:
        await bucket.start()
        database = Database(bucket)
        await database.start()
        nodes = await three_nodes(bucket, settings, f"--wal-store={database.url}")
        insert = await database.insert_ms()
        row = await responses(nodes, settings.seconds or 6)
        extra = row["append_p50_ms"] - insert
        yield {"append_over_insert_ms": extra, "insert_p50_ms": insert} | row


async def append_rate(settings: Settings, wal: str) -> float:
    """`wal` is `database` or `files` beside a bucket, or `disk` without one."""
    with Testbed() if wal == "disk" else Bucket() as testbed:
        flags = []
        if isinstance(testbed, Bucket):
            await testbed.start()
        if wal == "database":
            database = Database(testbed)
            await database.start()
            flags = [f"--wal-store={database.url}"]
        elif wal == "files":
            (testbed.path / "wal").mkdir()
            flags = [f"--wal-store={(testbed.path / 'wal').as_uri()}"]
        # wrk follows no redirects, so one node owns all streams.
        nodes = await testbed.cluster(settings.binary, 3, *flags, joining=["--slots=0"])
        url = nodes[0].url
        await load.create(url, STREAMS)
        await load.wrk(url, CONNECTIONS, STREAMS, 1)
        row = await load.wrk(url, CONNECTIONS, STREAMS, settings.seconds or 4)
        show(f"  {wal}", row)
        return row["rate"]


async def database_rate(settings: Settings) -> AsyncIterator[Row]:
    runs: dict[str, list[float]] = {"database": [], "files": [], "disk": []}
    for number in range(settings.rounds or 1):
        for wal in sorted(runs, reverse=number % 2 == 1):
            runs[wal].append(await append_rate(settings, wal))
    rates = {wal: median(own) for wal, own in runs.items()}
    yield {
        "ratio_to_files": rates["database"] / rates["files"],
        "ratio_to_disk": rates["database"] / rates["disk"],
    } | {f"{wal}_rate": rate for wal, rate in rates.items()}


async def first_token_s3(settings: Settings) -> AsyncIterator[Row]:
    with Bucket() as bucket:
        await bucket.start()
        nodes = await three_nodes(bucket, settings)
        row = await responses(nodes, settings.seconds or 7, tokens=2)
        yield {"round_trips": row["first_p50_ms"] / DELAY_MS} | row


async def first_token_disk(settings: Settings) -> AsyncIterator[Row]:
    async def workload(server: Server) -> Row:
        return await responses([server], settings.seconds or 2)

    rounds = replace(settings, rounds=settings.rounds or 3)
    for is_set in False, True:
        row = await disk.compare(rounds, "first_p50_ms", workload, opens_on_create=is_set)
        yield {"on_create": is_set} | row


async def first_token_flushes(settings: Settings) -> AsyncIterator[Row]:
    """Counts the flushes in a row before the first token, by making them dominate its time."""
    for binary in filter(None, (settings.baseline, settings.binary)):
        for is_set in False, True:
            with Testbed() as testbed:
                testbed.delay_flushes(COUNTED_FLUSH_MS)
                nodes = await testbed.cluster(binary, 1)
                await nodes[0].set_open_on_create(is_set)
                row = await responses(nodes, settings.seconds or 4, tokens=2)
            yield {
                "baseline": binary == settings.baseline,
                "on_create": is_set,
                "flushes": row["first_p50_ms"] / COUNTED_FLUSH_MS,
            }


async def everything(settings: Settings) -> AsyncIterator[Row]:
    for benchmark in database_latency, database_rate, first_token_s3, first_token_disk:
        print(benchmark.__name__.replace("_", "-"), flush=True)
        async for row in benchmark(settings):
            yield row
