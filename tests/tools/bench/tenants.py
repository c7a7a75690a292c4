"""What quotas and usage cost, and how much one tenant affects another."""

import asyncio
import os
import time
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import ExitStack, asynccontextmanager
from dataclasses import dataclass, replace
from pathlib import Path
from statistics import median

import load
from compare import CONNECTIONS, Variant, compare
from servers import Server, Testbed
from settings import MIB, Row, Settings
from testkit.processes import DIES_WITH_PARENT

TENANTS = 10_000
# The second shows the noise.
HAS_QUOTA = False, False, True
# Requests per second of the client whose latency is measured.
RATE = 100


async def command(settings: Settings, node: Server, *arguments: str) -> str:
    return await load.output(settings.binary, *arguments, f"--admin={node.admin}")


@dataclass
class Appends(Variant):
    """Appends to one stream of each tenant in turn."""

    tenants: int = TENANTS
    sent: int = 0

    async def run(self, seconds: int) -> Row:
        url, pattern = self.nodes[0].url, "/tenants/%d/s"
        row = await load.wrk(url, CONNECTIONS, self.tenants, seconds, None, self.sent, pattern)
        self.sent += int(row["requests"])
        return row


@dataclass
class Creates(Appends):
    """Creates one more stream for each tenant, however long that takes."""

    async def run(self, seconds: int) -> Row:
        start = time.monotonic()
        await load.create(self.nodes[0].url, self.tenants, f"/tenants/%d/s{self.sent}")
        self.sent += self.tenants
        return {"requests": self.tenants, "rate": self.tenants / (time.monotonic() - start)}


async def quota_costs(kind: type[Appends], settings: Settings) -> AsyncIterator[Row]:
    tenants, variants = settings.tenants or TENANTS, []
    with ExitStack() as stack:
        for has_quota in HAS_QUOTA:
            [node] = await stack.enter_context(Testbed()).cluster(settings.binary, 1)
            if has_quota:
                limits = "--streams=1000", "--bytes=1TiB"
                await command(settings, node, "quota", "set", "/tenants", "--each", *limits)
            await load.create(node.url, tenants, "/tenants/%d/s")
            variants.append(kind([node], tenants=tenants))
            # The first append opens a stream.
            while variants[-1].sent < tenants:
                await variants[-1].run(1)
        rows = await compare(variants, settings.repetitions(15), settings)
    for has_quota, row in zip(HAS_QUOTA, rows):
        yield {"tenants": tenants, "quota": has_quota} | row


def appends(settings: Settings) -> AsyncIterator[Row]:
    """`cpu_ratio` covers a node's own turns. `cpu_us` also has its background work between them."""
    return quota_costs(Appends, replace(settings, seconds=settings.seconds or 2))


def creates(settings: Settings) -> AsyncIterator[Row]:
    return quota_costs(Creates, settings)


async def milliseconds(work: Awaitable[object]) -> float:
    start = time.monotonic()
    await work
    return (time.monotonic() - start) * 1000


async def at_fixed_rate(seconds: int, send: Callable[[], Awaitable[object]]) -> list[float]:
    """Excludes the lateness of this process's timer, which would hide a short latency."""
    latencies = []

    async def timed(_: int) -> None:
        latencies.append(await milliseconds(send()))

    await load.paced(RATE, seconds, timed)
    return latencies


async def back_to_back(seconds: int, send: Callable[[], Awaitable[object]]) -> list[float]:
    latencies, end = [], time.monotonic() + seconds
    while time.monotonic() < end:
        latencies.append(await milliseconds(send()))
    return latencies


def percentiles(name: str, latencies: list[float]) -> Row:
    p99 = sorted(latencies)[len(latencies) * 99 // 100]
    return {f"{name}_p50_ms": median(latencies), f"{name}_p99_ms": p99}


async def usage(settings: Settings) -> AsyncIterator[Row]:
    """Times `headwater usage / --json`, and creates streams with and without it running."""
    tenants, seconds = settings.tenants or TENANTS, settings.seconds or 10
    each = max((settings.streams or 1_000_000) // tenants, 1)
    with Testbed() as testbed:
        [node] = await testbed.cluster(settings.binary, 1)
        await load.create(node.url, tenants, f"/t%d/s[1-{each}]")

        async def report() -> None:
            lines = (await command(settings, node, "usage", "/", "--json")).splitlines()
            if len(lines) != tenants:
                raise RuntimeError(f"`usage` listed {len(lines)} of {tenants} tenants")

        async with load.session() as http:

            def create() -> Awaitable[object]:
                return http.put(f"{node.url}/t0/{time.monotonic_ns()}")

            quiet = await at_fixed_rate(seconds, create)
            busy, reports = await asyncio.gather(
                at_fixed_rate(seconds, create), back_to_back(seconds, report)
            )
    sizes: Row = {"streams": each * tenants, "tenants": tenants}
    times = {"usage_p50_ms": median(reports), "usage_max_ms": max(reports)}
    yield sizes | times | percentiles("create_quiet", quiet) | percentiles("create_busy", busy)


@asynccontextmanager
async def large_writer(url: str, body: Path, connections: int) -> AsyncIterator[None]:
    """Appends `body` from another process, until the block ends."""
    options = ["-sSf", "--no-progress-meter", "--noproxy", "*", "--fail-early"]
    parallel = ["--parallel", "--parallel-immediate", "--parallel-max", str(connections)]
    request = ["-Hcontent-type:application/octet-stream", "--data-binary", f"@{body}"]
    process = await asyncio.create_subprocess_exec(
        *DIES_WITH_PARENT, "curl", *options, *parallel, *request, f"{url}?[1-1000000]"
    )
    try:
        await asyncio.sleep(1)
        yield
    finally:
        if process.returncode is not None:
            raise RuntimeError(f"curl exited with status {process.returncode}")
        process.kill()
        await process.wait()


async def beside_neighbour(
    settings: Settings, connections: int, is_paced: bool
) -> Row:
    client, seconds = at_fixed_rate if is_paced else back_to_back, settings.seconds or 5
    with Testbed() as testbed:
        [node] = await testbed.cluster(settings.binary, 1)
        body = testbed.path / "body"
        body.write_bytes(os.urandom(8 * MIB))
        await load.create(node.url, 2)

        async def mebibytes() -> float:
            return await node.metric("headwater_stream_append_bytes_total") / MIB

        async with load.session() as http:

            def append() -> Awaitable[object]:
                return http.post(f"{node.url}/s0", data=b"x" * 100)

            await append()
            quiet = await client(seconds, append)
            async with large_writer(f"{node.url}/s1", body, connections):
                first = await mebibytes()
                await asyncio.sleep(seconds)
                second = await mebibytes()
                busy = await client(seconds, append)
                third = await mebibytes()
    rates = {
        "large_alone_mib_s": (second - first) / seconds,
        "large_mib_s": (third - second) / seconds,
    }
    ratio = {"ratio": median(busy) / median(quiet)}
    return percentiles("quiet", quiet) | percentiles("busy", busy) | ratio | rates


async def neighbour(settings: Settings) -> AsyncIterator[Row]:
    """The latency of 100-byte appends on a quiet node, and beside a writer of 8 MiB bodies."""
    for connections in filter(settings.selects, (1, 8)):
        for is_paced in False, True:
            rounds = range(settings.repetitions(3))
            rows = [await beside_neighbour(settings, connections, is_paced) for _ in rounds]
            case: Row = {"connections": connections, "paced": is_paced}
            yield case | {column: median(row[column] for row in rows) for column in rows[0]}


async def long_names(settings: Settings) -> AsyncIterator[Row]:
    """The peak memory of a node with a limit of 256 MiB that is offered names of 4,000 bytes."""
    numbers, statuses = iter(range(settings.streams or 9000)), []
    with Testbed() as testbed:
        [node] = await testbed.cluster(settings.binary, 1, "--memory-limit=256MiB")
        async with load.session() as http:

            async def create() -> None:
                for number in numbers:
                    url = f"{node.url}/{number:03999}"
                    async with http.put(url, data=b"x", raise_for_status=False) as response:
                        statuses.append(response.status)

            await asyncio.gather(*(create() for _ in range(32)))
        # Snapshots follow the last create.
        await asyncio.sleep(settings.seconds or 15)
        counts = {"created": statuses.count(201), "refused": statuses.count(503)}
        yield {"peak_mib": node.memory("VmHWM") / MIB} | counts
