"""One Headwater node beside ElectricSQL's server, on a local disk."""

import os
from collections.abc import AsyncIterator, Awaitable, Callable
from functools import partial

import load
from servers import Server, Testbed
from settings import MIB, LabelledRow, Row, Settings, medians, show


async def compare(
    settings: Settings,
    key: str,
    workload: Callable[[Server], Awaitable[Row]],
    flush_ms: int = 0,
    opens_on_create: bool = False,
) -> Row:
    """Takes turns between fresh servers. Returns medians, and their ratios for `key`.

    With `--baseline`, that build runs too, and this one twice to show the noise.
    """
    builds = {"headwater": settings.binary}
    if settings.baseline:
        builds |= {"baseline": settings.baseline, "again": settings.binary}
    runs: dict[str, list[Row]] = {name: [] for name in [*builds, "electric"]}
    for number in range(settings.repetitions(5)):
        for name in sorted(runs, reverse=number % 2 == 1):
            with Testbed() as testbed:
                if flush_ms:
                    testbed.delay_flushes(flush_ms)
                if name == "electric":
                    server = await testbed.electric()
                else:
                    [server] = await testbed.cluster(builds[name], 1)
                    if opens_on_create:
                        await server.set_open_on_create(True)
                measured = await workload(server)
                runs[name].append(measured | {"peak_mib": server.memory("VmHWM") / MIB})
                show(f"  {name}", runs[name][-1])
    row = medians(runs)
    ratios = {"ratio": row[f"headwater_{key}"] / row[f"electric_{key}"]}
    if settings.baseline:
        for name in "baseline", "again":
            ratios[f"{name}_ratio"] = row[f"headwater_{key}"] / row[f"{name}_{key}"]
    return ratios | row


APPEND_LOADS = (1, 64), (16, 64), (64, 64), (256, 64), (256, 10_000)


async def append_load(
    settings: Settings, connections: int, streams: int, kibibytes: int, server: Server
) -> Row:
    warm_up, seconds = (1, 2) if settings.quick else (2, 3)
    run = partial(load.wrk, server.url, connections, streams, kibibytes=kibibytes)
    await load.create(server.url, streams)
    await run(warm_up)
    before = server.cpu_seconds()
    row = await run(settings.seconds or seconds)
    row["cpu_us"] = (server.cpu_seconds() - before) * 1e6 / row.pop("requests")
    return row


async def appends(settings: Settings) -> AsyncIterator[Row]:
    for connections, streams in APPEND_LOADS:
        if not settings.selects(connections) or settings.streams not in (None, streams):
            continue
        workload = partial(append_load, settings, connections, streams, 1)
        row = await compare(settings, "rate", workload)
        yield {"connections": connections, "streams": streams, **row}


async def slow_flushes(settings: Settings) -> AsyncIterator[Row]:
    """Appends on a disk that flushes like a cloud volume."""
    for flush_ms in 2, 8:
        for connections in filter(settings.selects, (1, 16, 64)):
            workload = partial(append_load, settings, connections, 64, 1)
            row = await compare(settings, "rate", workload, flush_ms)
            yield {"flush_ms": flush_ms, "connections": connections, **row}


async def paced_streams(settings: Settings) -> AsyncIterator[Row]:
    """Streams with one reader and ten small messages per second each."""

    async def workload(server: Server) -> Row:
        async with load.driven("paced.mjs", server.url, settings.streams or 500, 10) as write:
            await write(1)
            before = server.cpu_seconds()
            row = await write(settings.seconds or 5)
            cpu = server.cpu_seconds() - before
        row["cpu_us"] = cpu * 1e6 / row.pop("messages")
        return row

    yield await compare(settings, "cpu_us", workload)


async def catch_up(settings: Settings) -> AsyncIterator[LabelledRow]:
    """JSON by Node's `fetch`, which accepts gzip, and random bytes by `node:http`, which does not.

    `ratio` compares the median of five reads, and `first_ratio` the first of them.
    """

    async def workload(client: str, mebibytes: int, server: Server) -> Row:
        fill = load.fill_json if client == "fetch" else load.fill
        await fill(f"{server.url}/s", mebibytes)
        os.sync()
        return await load.read(f"{server.url}/s", mebibytes, 5, client)

    for mebibytes in filter(settings.selects, (64, 640)):
        for client in "fetch", "http":
            row = await compare(settings, "mb_per_s", partial(workload, client, mebibytes))
            first_ratio = row["headwater_first_mb_per_s"] / row["electric_first_mb_per_s"]
            yield {"client": client, "mib": mebibytes, "first_ratio": first_ratio, **row}


async def delivery(settings: Settings) -> AsyncIterator[Row]:
    async def workload(readers: int, count: int, server: Server) -> Row:
        async with load.sse_readers(f"{server.url}/s", readers) as deliver:
            before = server.cpu_seconds()
            row = await deliver(count)
            cpu = server.cpu_seconds() - before
        return row | {"cpu_us": cpu * 1e6 / readers / count}

    for readers, count in (1, 300), (1000, 60):
        if not settings.selects(readers):
            continue
        row = await compare(settings, "p50_ms", partial(workload, readers, count))
        yield {"readers": readers, **row}
