"""Memory use, restart time and metadata cost of a node on a local disk."""

import asyncio
import time
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack
from statistics import median

import load
from servers import Testbed
from settings import MIB, Row, Settings


async def streams(settings: Settings) -> AsyncIterator[Row]:
    count = settings.streams or 1_000_000
    with Testbed() as testbed:
        [node] = await testbed.cluster(settings.binary, 1)
        empty, start = node.memory(), time.monotonic()

        async def usage() -> Row:
            # The allocator returns freed memory after a delay.
            await asyncio.sleep(3)
            return {
                "bytes_each": (node.memory() - empty) / count,
                "peak_bytes_each": (node.memory("VmHWM") - empty) / count,
            }

        await load.create(node.url, count)
        rate = count / (time.monotonic() - start)
        yield {"creates_per_s": rate, "empty_mib": empty / MIB} | await usage()
        for _ in range(settings.rounds or 3):
            node.kill()
            start = time.monotonic()
            node.start()
            await node.ready()
            async with load.session() as http:
                await http.post(f"{node.url}/s{count - 1}", data=b"x")
            yield {"restart_s": time.monotonic() - start} | await usage()


async def replica(settings: Settings) -> AsyncIterator[Row]:
    """What a commit costs a node that owns no stream."""
    with Testbed() as testbed:
        owner, other = await testbed.cluster(settings.binary, 2, joining=["--slots=0"])
        await load.create(owner.url, 10_000)
        await load.wrk(owner.url, 256, 10_000, 5)
        name = "headwater_stream_commit_runs_total"
        runs, cpu = await owner.metric(name), other.cpu_seconds()
        await load.wrk(owner.url, 256, 10_000, settings.seconds or 15)
        runs, cpu = await owner.metric(name) - runs, other.cpu_seconds() - cpu
        yield {"runs": runs, "cpu_us_per_run": cpu * 1e6 / runs}


async def idle_readers(settings: Settings) -> AsyncIterator[Row]:
    """The resident memory of an SSE reader that has received a few events."""
    count, sizes = 5000, []
    for _ in range(settings.rounds or (1 if settings.quick else 3)):
        with Testbed() as testbed:
            [node] = await testbed.cluster(settings.binary, 1)
            resident = []
            async with AsyncExitStack() as stack:
                # The first group uses up the memory that startup has freed.
                for name, readers in ("first", 2000), ("second", count):
                    group = load.sse_readers(f"{node.url}/{name}", readers)
                    deliver = await stack.enter_async_context(group)
                    await deliver(3)
                    # The allocator returns freed memory after a delay.
                    await asyncio.sleep(1.5)
                    resident.append(node.memory())
            sizes.append((resident[1] - resident[0]) / count / 1024)
    yield {"readers": count, "kib_each": median(sizes)}


async def memory(settings: Settings) -> AsyncIterator[Row]:
    with Testbed() as testbed:
        [node] = await testbed.cluster(settings.binary, 1, "--memory-limit=256MiB")
        await load.fill(f"{node.url}/old", 1024, connections=8)
        start = time.monotonic()
        await asyncio.gather(
            load.fill(f"{node.url}/new", 1536, connections=8),
            *(load.read(f"{node.url}/old", 1024) for _ in range(4)),
        )
        seconds = time.monotonic() - start
        yield {"peak_mib": node.memory("VmHWM") / MIB, "seconds": seconds}
