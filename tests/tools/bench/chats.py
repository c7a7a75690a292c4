"""What a short stream costs, and how many a cluster can take."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import ExitStack
from pathlib import Path
from time import monotonic
from uuid import uuid4

import load
from bucket import Bucket
from database import Database
from lifetime import Kind, with_peak, write
from servers import Server, Testbed
from settings import Row, Settings, medians
from wal_store import responses


async def start(bucket: Bucket, binary: Path, has_database: bool) -> list[Server]:
    await bucket.start()
    flags = []
    if has_database:
        database = Database(bucket)
        await database.start()
        flags = [f"--wal-store={database.url}"]
    nodes = await bucket.cluster(binary, 3, *flags)
    # A node gets streams once it has reported its load.
    await asyncio.sleep(1)
    return nodes


async def total(nodes: list[Server], metric: str) -> float:
    return sum([await node.metric(f"headwater_{metric}") for node in nodes])


async def lone_chats(nodes: list[Server], seconds: int, tokens: int) -> Row:
    entries = await total(nodes[:1], "raft_applied")
    creates = await total(nodes, "stream_creates_total")
    row = await responses(nodes, seconds, tokens)
    entries = await total(nodes[:1], "raft_applied") - entries
    creates = await total(nodes, "stream_creates_total") - creates
    return {
        "first_ms": row["first_p50_ms"],
        "append_ms": row["append_p50_ms"],
        "entries": entries / creates,
    }


async def first_token(has_database: bool, settings: Settings) -> AsyncIterator[Row]:
    """One chat at a time. The clusters take turns, and without `--baseline` run one build."""
    seconds, tokens = settings.seconds or 3, 20 if has_database else 2
    with ExitStack() as stack:
        old, new = [
            await start(stack.enter_context(Bucket()), binary, has_database)
            for binary in (settings.baseline or settings.binary, settings.binary)
        ]
        runs: dict[str, list[Row]] = {"baseline": [], "default": [], "on_create": []}
        for _ in range(settings.repetitions(5)):
            for name, rows in runs.items():
                await new[0].set_open_on_create(name == "on_create")
                rows.append(await lone_chats(old if name == "baseline" else new, seconds, tokens))
        row = medians(runs)
        ratios = {
            f"{name}_ratio": row[f"{name}_first_ms"] / row["baseline_first_ms"]
            for name in ("default", "on_create")
        }
        yield ratios | row


async def rate(settings: Settings) -> AsyncIterator[Row]:
    """64 and 512 chats at a time, and the CPU time of all nodes for each."""
    streams = settings.streams or 20_000
    with Bucket() as bucket:
        nodes = await start(bucket, settings.binary, has_database=True)
        for connections, is_set in (64, False), (64, True), (512, False):
            await nodes[0].set_open_on_create(is_set)
            before = sum(node.cpu_seconds() for node in nodes)
            row = await write(nodes, "closed", streams, connections=connections)
            cpu = sum(node.cpu_seconds() for node in nodes) - before
            yield {"connections": connections, "on_create": is_set, "cpu_ms": 1000 * cpu / streams} | row


async def share(settings: Settings) -> AsyncIterator[Row]:
    """The share of a node that joins 30 s after 1,500 chats."""
    with Testbed() as testbed:
        nodes = await testbed.cluster(settings.binary, 3)
        await write(nodes, "closed", 1500)
        await asyncio.sleep(30)
        fourth = testbed.join(settings.binary, 4, nodes[0])
        await fourth.ready()
        await write(nodes, "closed", 300, 100)
        yield {"share": await total([fourth], "stream_opens_total") / 300}


async def memory(settings: Settings) -> AsyncIterator[Row]:
    """Refusals under the lowest memory limit. By default, at 100 chats a second."""
    streams = settings.streams or 100_000
    kinds: list[Kind] = ["closed", "abandoned"]
    for kind in kinds:
        with Testbed() as testbed:
            nodes = await testbed.cluster(settings.binary, 3, "--memory-limit=128MiB")
            work = write(nodes, kind, streams, streams // (settings.seconds or 1000))
            yield {"closed": kind == "closed"} | await with_peak(nodes, work)


async def peer_requests(settings: Settings) -> AsyncIterator[Row]:
    """Requests per second to a learner without streams, at two chats a second."""
    seconds, rates = settings.seconds or 10, {}
    with Testbed() as testbed:
        nodes = await testbed.cluster(settings.binary, 3)
        for size in 4, 12:
            while len(nodes) < size:
                nodes.append(testbed.join(settings.binary, len(nodes) + 1, nodes[0], "--slots=0"))
                await nodes[-1].ready()
            await asyncio.sleep(3)
            before = await total(nodes[3:4], "peer_requests_total")
            await write(nodes[:3], "closed", 2 * seconds, 2)
            requests = await total(nodes[3:4], "peer_requests_total") - before
            rates[f"among_{size}"] = requests / seconds
    yield {"ratio": rates["among_12"] / rates["among_4"]} | rates


async def puts(settings: Settings) -> AsyncIterator[Row]:
    """PUTs per second of one node with `--wal-interval 250ms`, at 12 chats a second."""
    streams = 12 * (settings.seconds or 20)
    with Bucket() as bucket:
        await bucket.start()
        nodes = await bucket.cluster(settings.binary, 1, "--wal-interval=250ms")
        await bucket.requests()
        seconds = streams / (await write(nodes, "closed", streams, 12))["rate"]
        requests = await bucket.requests()
        row = {key: count / seconds for key, count in requests.items() if key.startswith("PUT")}
        yield {"puts_per_second": sum(row.values())} | row


async def streaming_chats(urls: list[str], rate: int, seconds: int) -> None:
    """Starts `rate` chats a second. Each appends for two seconds, with one request in flight."""

    async def chat(number: int) -> None:
        stream = f"{urls[number % len(urls)]}/chats/{uuid4()}"
        await http.put(stream)
        end = monotonic() + 2
        while monotonic() < end:
            await http.post(stream, data=b"token")
        await http.post(stream, headers={"stream-closed": "true"})

    async with load.session() as http:
        await load.paced(rate, seconds, chat)


async def one_node_on_bucket(settings: Settings) -> AsyncIterator[Row]:
    """A lone chat's times, and the PUTs per second of chats that stream their tokens."""
    builds = {"baseline": settings.baseline or settings.binary, "headwater": settings.binary}
    runs: dict[str, list[Row]] = {name: [] for name in builds}
    seconds = settings.seconds or 8
    for _ in range(settings.repetitions(3)):
        for name, binary in builds.items():
            with Bucket() as bucket:
                await bucket.start()
                nodes = await bucket.cluster(binary, 1)
                lone = await responses(nodes, 3, tokens=2)
                chats = asyncio.create_task(streaming_chats([nodes[0].url], 25, seconds + 2))
                await asyncio.sleep(2)
                await bucket.requests()
                await asyncio.sleep(seconds)
                requests = await bucket.requests()
                await chats
            count = sum(count for key, count in requests.items() if key.startswith("PUT"))
            runs[name].append(
                {
                    "puts_per_second": count / seconds,
                    "first_ms": lone["first_p50_ms"],
                    "append_ms": lone["append_p50_ms"],
                }
            )
    row = medians(runs)
    yield {"ratio": row["headwater_puts_per_second"] / row["baseline_puts_per_second"]} | row
