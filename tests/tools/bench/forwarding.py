"""The cost of appends and live reads through a node that does not own the stream."""

from collections.abc import AsyncIterator, Awaitable, Callable

import load
from compare import CONNECTIONS, STREAMS
from servers import Server, Testbed
from settings import Row, Settings, medians, show

READERS = 1000
# Runs a load against the third server. The first is the owner and the second the other node.
Workload = Callable[[Server, Server, Server], Awaitable[Row]]


async def compare(settings: Settings, key: str, rounds: int, workload: Workload) -> Row:
    """Alternates between the owner and the other node. Returns medians, and their ratio for `key`."""
    runs: dict[str, list[Row]] = {"direct": [], "forwarded": []}
    with Testbed() as testbed:
        owner, other = await testbed.cluster(
            settings.binary, 2, "--routing=forward", joining=["--slots=0"]
        )
        await load.create(owner.url, STREAMS)
        entries = {"direct": owner, "forwarded": other}
        for entry in entries.values():
            await workload(owner, other, entry)
        for number in range(settings.repetitions(rounds)):
            for name in sorted(runs, reverse=number % 2 == 1):
                runs[name].append(await workload(owner, other, entries[name]))
                show(f"  {name}", runs[name][-1])
    row = medians(runs)
    return {"ratio": row[f"forwarded_{key}"] / row[f"direct_{key}"]} | row


def cpu_us(owner: float, other: float, count: float) -> Row:
    seconds = {"cpu_us": owner + other, "owner_cpu_us": owner, "other_cpu_us": other}
    return {name: value * 1e6 / count for name, value in seconds.items()}


async def appends(settings: Settings) -> AsyncIterator[Row]:
    """The ratio is that of the CPU time of both nodes per append."""

    async def workload(owner: Server, other: Server, entry: Server) -> Row:
        before = owner.cpu_seconds(), other.cpu_seconds()
        row = await load.wrk(entry.url, CONNECTIONS, STREAMS, settings.seconds or 2)
        used = owner.cpu_seconds() - before[0], other.cpu_seconds() - before[1]
        return cpu_us(*used, row.pop("requests")) | row

    yield await compare(settings, "cpu_us", 7, workload)


async def readers(settings: Settings) -> AsyncIterator[Row]:
    """The ratio is that of the owner's CPU time per delivery, including the appends."""
    count = 20 if settings.quick else 50

    async def workload(owner: Server, other: Server, entry: Server) -> Row:
        url, read_url = f"{owner.url}/live", f"{entry.url}/live"
        async with load.sse_readers(url, READERS, read_url) as deliver:
            # The previous readers are gone by the end of this.
            await deliver(5)
            before = owner.cpu_seconds(), other.cpu_seconds()
            row = await deliver(count)
            used = owner.cpu_seconds() - before[0], other.cpu_seconds() - before[1]
        return cpu_us(*used, READERS * count) | row

    yield await compare(settings, "owner_cpu_us", 5, workload)
