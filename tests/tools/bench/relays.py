"""What a delivered token and a whole chat cost three nodes behind a load balancer, beside another build."""

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable
from time import monotonic

import load
from chats import total
from lifetime import write
from servers import Server, Testbed
from settings import Row, Settings, medians

BATCH_SIZE = 40
BATCHES_PER_SECOND = 50
IDLE_SECONDS = 1


def cpu_seconds(nodes: list[Server]) -> float:
    return sum(node.cpu_seconds() for node in nodes)


async def beside_baseline(settings: Settings, size: int, workload: Callable[[list[Server]], Awaitable[Row]]) -> Row:
    """The builds take turns on new clusters. Returns medians, and the ratio of their `cpu_us`."""
    builds = {"baseline": settings.baseline or settings.binary, "headwater": settings.binary}
    runs: dict[str, list[Row]] = {name: [] for name in builds}
    for _ in range(settings.repetitions(3)):
        for name, binary in builds.items():
            with Testbed() as testbed:
                nodes = await testbed.cluster(binary, size, "--sse-life=1h")
                # A node gets streams once it has reported its load.
                await asyncio.sleep(1)
                runs[name].append(await workload(nodes))

    row = medians(runs)
    return {"ratio": row["headwater_cpu_us"] / row["baseline_cpu_us"]} | row


async def tokens(settings: Settings) -> AsyncIterator[Row]:
    """The CPU time of all nodes for an append in a batch and its delivery, less that of the idle cluster."""

    async def workload(nodes: list[Server]) -> Row:
        urls = [node.url for node in nodes]
        async with load.driven("relayed.mjs", settings.streams or 100, BATCH_SIZE, *urls) as deliver:
            await deliver(BATCHES_PER_SECOND)
            before = cpu_seconds(nodes)
            await asyncio.sleep(IDLE_SECONDS)
            idle_rate = (cpu_seconds(nodes) - before) / IDLE_SECONDS

            before = cpu_seconds(nodes)
            start = monotonic()
            row = await deliver(BATCHES_PER_SECOND * (settings.seconds or 5))
            used = cpu_seconds(nodes) - before - idle_rate * (monotonic() - start)
        return {"cpu_us": 1e6 * used / row["tokens"], "p50_ms": row["p50_ms"]}

    for size in filter(settings.selects, (1, 3)):
        yield {"nodes": size} | await beside_baseline(settings, size, workload)


async def chats(settings: Settings) -> AsyncIterator[Row]:
    """64 chats at a time: the CPU time of all nodes for each, and how much they disturb the cluster."""
    streams = settings.streams or 5_000

    async def counts(nodes: list[Server]) -> list[float]:
        names = "heartbeats_answered", "heartbeats_refused", "barriers", "snapshots_built"
        return [await total(nodes, f"raft_{name}_total") for name in names]

    async def workload(nodes: list[Server]) -> Row:
        earlier = await counts(nodes)
        before = cpu_seconds(nodes)
        await write(nodes, "closed", streams)
        used = cpu_seconds(nodes) - before

        granted, denied, barriers, snapshots = (now - then for now, then in zip(await counts(nodes), earlier))
        return {
            "cpu_us": 1e6 * used / streams,
            "leases_denied": denied / (granted + denied),
            "barriers": barriers / streams,
            "snapshots": snapshots,
        }

    yield await beside_baseline(settings, 3, workload)


async def scaling(settings: Settings) -> AsyncIterator[Row]:
    """Each node's CPU time for a chat. `ratio` compares six nodes with three."""
    streams = settings.streams or 5_000

    async def run(size: int, connections: int) -> Row:
        with Testbed() as testbed:
            nodes = await testbed.cluster(settings.binary, size)
            await asyncio.sleep(1)
            await write(nodes, "closed", streams // 10, connections=connections)

            flushes_before = await total(nodes, "raft_log_batches_total")
            cpu_before = cpu_seconds(nodes)
            row = await write(nodes, "closed", streams, connections=connections)
            used = cpu_seconds(nodes) - cpu_before
            flushes = await total(nodes, "raft_log_batches_total") - flushes_before
        return {"cpu_us": 1e6 * used / streams / size, "flushes": flushes / streams / size, "rate": row["rate"]}

    for connections in filter(settings.selects, (64, 512)):
        runs: dict[str, list[Row]] = {"three": [], "six": []}
        for _ in range(settings.repetitions(3)):
            runs["three"].append(await run(3, connections))
            runs["six"].append(await run(6, connections))

        row = medians(runs)
        yield {"connections": connections, "ratio": row["six_cpu_us"] / row["three_cpu_us"]} | row
