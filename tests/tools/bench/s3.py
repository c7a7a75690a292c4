"""Latency, request cost, cold reads and failover on an object store."""

import asyncio
import itertools
import time
from collections.abc import AsyncIterator
from pathlib import Path
from statistics import median, quantiles

import aiohttp
import load
from bucket import Bucket
from servers import Server
from settings import Row, Settings

RECORD = b"x" * 100


def monthly_cost(rates: Row) -> float:
    """Dollars for 30 days at the S3 Standard list price. Deletes count as PUTs."""
    cost = 0.0
    for kind, rate in rates.items():
        is_read = kind.startswith(("GET", "HEAD")) and kind != "GET_bucket"
        cost += rate * (0.0004 if is_read else 0.005) / 1000
    return cost * 30 * 86400


async def steady_load(bucket: Bucket, urls: list[str], rate: int, seconds: int) -> Row:
    """Appends to `urls` in turn, and updates them with the redirects' targets."""

    async def append(number: int) -> None:
        index = number % len(urls)
        urls[index] = str((await http.post(urls[index], data=RECORD)).url)

    await bucket.requests()
    start = time.monotonic()
    async with load.session() as http:
        latencies = await load.paced(rate, seconds, append)
    elapsed = time.monotonic() - start
    rates = {kind: n / elapsed for kind, n in (await bucket.requests()).items()}
    return {
        "p50_ms": median(latencies),
        "p99_ms": quantiles(latencies, n=100)[-1],
        "max_ms": max(latencies),
        "dollars": monthly_cost(rates),
        "background_per_s": sum(rates.values()) - rates["PUT_wal"],
    } | rates


async def create(node: Server, count: int) -> list[str]:
    await load.create(node.url, count)
    return [f"{node.url}/s{number}" for number in range(count)]


async def restart(nodes: list[Server]) -> None:
    """Empties the nodes' caches."""
    for node in nodes:
        node.kill()
    for node in nodes:
        node.start()
    for node in nodes:
        await node.ready()
    # Recovery continues in the background.
    await asyncio.sleep(3)


async def interval(settings: Settings) -> AsyncIterator[Row]:
    for ms in 0, 50, 100, 250, 1000:
        with Bucket() as bucket:
            await bucket.start()
            [node] = await bucket.cluster(settings.binary, 1, f"--wal-interval={ms}ms")
            urls = await create(node, 10)
            await bucket.be_realistic()
            await steady_load(bucket, urls, 100, 3)
            row = await steady_load(bucket, urls, 100, settings.seconds or 20)
            yield {"interval_ms": ms, **row}


def binaries(settings: Settings) -> list[Path]:
    return [settings.binary, *([settings.baseline] if settings.baseline else [])]


async def own_streams(nodes: list[Server]) -> list[str]:
    """Returns the URL of one open stream on each node."""
    urls: dict[str, str] = {}
    async with load.session() as http:
        for url in await create(nodes[0], 10 * len(nodes)):
            owner = (await http.post(url, data=RECORD)).url
            urls[str(owner.origin())] = str(owner)
    if len(urls) < len(nodes):
        raise RuntimeError("a node has no stream")
    return list(urls.values())


async def tail(settings: Settings) -> AsyncIterator[Row]:
    """Each of three nodes gets 25 appends a second, whether or not earlier ones have ended."""
    for binary in binaries(settings):
        with Bucket() as bucket:
            await bucket.start()
            urls = await own_streams(await bucket.cluster(binary, 3))
            await bucket.be_realistic()
            await steady_load(bucket, urls, 75, 10)
            await bucket.put_times()
            row = await steady_load(bucket, urls, 75, settings.seconds or 180)
            store_p99 = quantiles(await bucket.put_times(), n=100)[-1]
            puts = sum(rate for kind, rate in row.items() if kind.startswith("PUT"))
            yield {
                "baseline": binary != settings.binary,
                "p99_to_store": row["p99_ms"] / store_p99,
                "store_p99_ms": store_p99,
                "puts_per_s_and_node": puts / 3,
            } | row


async def median_append_ms(urls: list[str], seconds: int) -> float:
    """One writer for each stream waits for each response."""
    end = time.monotonic() + seconds
    latencies: list[float] = []

    async def write(url: str) -> None:
        while (start := time.monotonic()) < end:
            await http.post(url, data=RECORD)
            latencies.append((time.monotonic() - start) * 1000)

    async with load.session() as http:
        await asyncio.gather(*map(write, urls))
    return median(latencies)


async def waiting_writers(settings: Settings) -> AsyncIterator[Row]:
    """The median append on one node, to the median PUT of a store with a constant delay."""
    for binary in binaries(settings):
        with Bucket() as bucket:
            await bucket.start()
            [node] = await bucket.cluster(binary, 1)
            urls = await create(node, 20)
            for delay in 45, 60, 110:
                await bucket.throttle(delay)
                await median_append_ms(urls, 1)
                row: Row = {"baseline": binary != settings.binary, "delay_ms": delay}
                for writers in 1, 20:
                    await bucket.put_times()
                    append_ms = await median_append_ms(urls[:writers], settings.seconds or 4)
                    row[f"append_ms_of_{writers}"] = append_ms
                    row[f"ratio_of_{writers}"] = append_ms / median(await bucket.put_times())
                yield row


async def background(settings: Settings) -> AsyncIterator[Row]:
    with Bucket() as bucket:
        await bucket.start()
        nodes = await bucket.cluster(settings.binary, 3)
        urls = await create(nodes[0], 10_000)
        await bucket.be_realistic()
        await steady_load(bucket, urls, 1000, 10)
        minutes = max((settings.seconds or 600) // 60, 1)
        for minute in range(1, minutes + 1):
            yield {"minute": minute, **await steady_load(bucket, urls, 1000, 60)}
        await restart(nodes)
        await bucket.requests()
        times = []
        async with load.session() as http:
            for url in urls[::1000]:
                start = time.monotonic()
                if await (await http.get(url)).read() != RECORD * (1 + 6 * minutes):
                    raise RuntimeError(f"{url} has the wrong contents")
                times.append((time.monotonic() - start) * 1000)
        yield {
            "cold_read_p50_ms": median(times),
            "cold_read_max_ms": max(times),
            "requests_per_read": sum((await bucket.requests()).values()) / len(times),
        }


async def cold_read(settings: Settings) -> AsyncIterator[Row]:
    """With a constant delay, and then on a realistic bucket."""
    for binary in binaries(settings):
        with Bucket() as bucket:
            await bucket.start()
            [node] = await bucket.cluster(binary, 1)
            await load.fill(f"{node.url}/s", 64)
            for is_realistic in False, True:
                rows = []
                for _ in range(settings.rounds or 3):
                    await restart([node])
                    await bucket.requests()
                    row = await load.read(f"{node.url}/s", 64)
                    row["round_trips"] = await bucket.round_trips()
                    row["gets"] = (await bucket.requests())["GET_data"]
                    rows.append(row | {"plain_mb_per_s": await bucket.range_read_rate()})
                row = {column: median(row[column] for row in rows) for column in rows[0]}
                yield row | {
                    "ratio": row["mb_per_s"] / row["plain_mb_per_s"],
                    "realistic": is_realistic,
                    "baseline": binary != settings.binary,
                }
                await bucket.be_realistic()


class Writer:
    """Appends to one stream without a pause, and retries on the other nodes."""

    def __init__(self, nodes: list[Server], path: str) -> None:
        self.urls = itertools.cycle(node.url + path for node in nodes)
        self.url = next(self.urls)
        self.acknowledged = 0
        self.last_success = time.monotonic()
        self.longest_gap = 0.0

    async def run(self, http: aiohttp.ClientSession) -> None:
        while True:
            body = b"%1023d\n" % self.acknowledged
            try:
                self.url = str((await http.post(self.url, data=body)).url)
            except aiohttp.ClientError:
                self.url = next(self.urls)
                await asyncio.sleep(0.05)
                continue
            now = time.monotonic()
            self.longest_gap = max(self.longest_gap, now - self.last_success)
            self.last_success = now
            self.acknowledged += 1

    async def verify(self, http: aiohttp.ClientSession) -> None:
        await load.verify(http, self.url, range(self.acknowledged))


async def failover(settings: Settings) -> AsyncIterator[Row]:
    with Bucket() as bucket:
        await bucket.start()
        nodes = await bucket.cluster(settings.binary, 3, "--evict-after=1s")
        async with load.session() as http:
            for kill in range(settings.rounds or 10):
                yield await kill_node(bucket, nodes, http, kill, settings.seconds or 20)


async def kill_node(
    bucket: Bucket,
    nodes: list[Server],
    http: aiohttp.ClientSession,
    kill: int,
    seconds: int,
) -> Row:
    """Kills the leader, or every second time a follower, under 64 writers."""
    writers = [Writer(nodes, f"/{kill}/{number}") for number in range(64)]
    await asyncio.gather(*(http.put(writer.url) for writer in writers))
    tasks = [asyncio.create_task(writer.run(http)) for writer in writers]
    await asyncio.sleep(seconds)
    status = await (await http.get(f"{nodes[0].admin}/admin/cluster")).json()
    victim = nodes[(status["leader"] - 1 + kill % 2) % len(nodes)]
    affected = [writer for writer in writers if writer.url.startswith(victim.url)]
    await bucket.requests()
    victim.kill()
    killed = time.monotonic()
    async with asyncio.timeout(60):
        # The margin excludes responses that were in flight.
        while any(writer.last_success < killed + 0.2 for writer in writers):
            await asyncio.sleep(0.05)
    requests = await bucket.requests()
    for task in tasks:
        task.cancel()
    await asyncio.gather(*(writer.verify(http) for writer in writers))
    await asyncio.gather(*(http.delete(writer.url) for writer in writers))
    victim.start()
    await victim.ready()
    return {
        "leader": 1 - kill % 2,
        "streams": len(affected),
        "seconds": max(writer.longest_gap for writer in affected),
        "gets": sum(n for kind, n in requests.items() if kind.startswith("GET")),
    }
