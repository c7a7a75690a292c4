"""Memory, disk writes, restarts, failovers and restores of clusters with much metadata."""

import asyncio
import os
import random
import shutil
import subprocess
import time
from collections.abc import AsyncIterator, Awaitable, Iterable
from contextlib import suppress
from statistics import median
from typing import TypeVar

import aiohttp
import load
from ageing import CHAT, CHATS_PER_DAY, aged, purge, write_chats
from s3 import Writer
from servers import Server, Testbed
from settings import MIB, Row, Settings

T = TypeVar("T")

CHATS_PER_SECOND = 12
OPEN_STREAMS = {"devices": 50_000, "feeds": 20}
# A year of one device is 1.3 GB, so only one is stored.
DEVICE_OPTIONS = ("--commit-seconds=600", "--sample-every=50000")
# Sampled chats come in groups that share pages, so only the first read of each is cold.
NEIGHBOURS = 120
SNAPSHOTS = "headwater_raft_snapshots_built_total"
FLUSHED_BYTES = "headwater_raft_snapshot_bytes_built_total"


async def read_ms(node: Server, names: list[str]) -> float:
    """Checks the first response of each stream, and returns the median time of a read."""
    times = []
    async with load.session() as http:
        for name in names:
            start = time.monotonic()
            body = await (await http.get(f"{node.url}{name}?offset=-1")).read()
            times.append((time.monotonic() - start) * 1000)
            expected = CHAT if name.startswith("/chats/") else CHAT[:26] * (len(body) // 26 + 1)
            if len(body) < len(CHAT) or body != expected[: len(body)]:
                raise RuntimeError(f"{name} has changed")
    return median(times) if times else 0


async def while_writing(node: Server, work: Awaitable[T]) -> T:
    """Writes new chats until `work` is done. Fails if the node refuses one."""
    task, batches = asyncio.ensure_future(work), []
    while not task.done():
        batches.append(asyncio.create_task(write_chats(node, CHATS_PER_SECOND, CHATS_PER_SECOND)))
        await asyncio.wait([task], timeout=1)
    await asyncio.gather(*batches)
    return task.result()


async def next_flush(node: Server) -> tuple[float, float]:
    """Returns when the next flush of the metadata has ended, and the bytes of all so far."""
    before = await node.metric(FLUSHED_BYTES)
    while (flushed := await node.metric(FLUSHED_BYTES)) == before:
        await asyncio.sleep(0.5)
    return time.monotonic(), flushed


async def flushed_kb_per_chat(node: Server) -> float:
    (start, before), (end, after) = await next_flush(node), await next_flush(node)
    return (after - before) / ((end - start) * CHATS_PER_SECOND) / 1000


async def ready(node: Server) -> None:
    """Unlike `Server.ready`, this waits as long as the node runs."""
    async with load.session() as http:
        while node.process.poll() is None:
            with suppress(aiohttp.ClientError):
                await http.get(f"{node.admin}/ready")
                return
            await asyncio.sleep(0.02)
    raise RuntimeError(f"the node has exited: see {node.log}")


async def seconds_of(work: Awaitable[object]) -> float:
    start = time.monotonic()
    await work
    return time.monotonic() - start


def evict_metadata(testbed: Testbed) -> None:
    os.sync()
    for path in (testbed.path / "1/snapshots").iterdir():
        with path.open("rb") as file:
            os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)


def peak_mib(node: Server) -> float:
    return node.memory("VmHWM") / MIB


async def append_to(node: Server, names: Iterable[str]) -> None:
    """Opens the old streams of a workload."""
    remaining = iter(names)

    async def write() -> None:
        for name in remaining:
            await http.post(node.url + name, data=CHAT[:200], headers={"content-type": "text/plain"})

    async with load.session() as http:
        await asyncio.gather(*(write() for _ in range(64)))


async def archive_snapshot(node: Server) -> None:
    """A cluster that has just been seeded or restored soon rewrites its archive."""
    while await node.metric("headwater_archive_snapshot_age_seconds") == 0:
        await asyncio.sleep(1)


async def restart(testbed: Testbed, node: Server) -> float:
    node.kill()
    evict_metadata(testbed)
    node.start()
    return await seconds_of(ready(node))


async def one_node(testbed: Testbed, node: Server, sample: list[str]) -> Row:
    """An erasure, a kill and cold reads."""
    row = {"erasure_s": await while_writing(node, seconds_of(purge(node)))}
    row["peak_mib"] = peak_mib(node)
    row["used_mib"] = node.memory("RssAnon") / MIB
    row["file_mib"] = await node.metric("headwater_metadata_bytes") / MIB
    row["restart_s"] = await restart(testbed, node)
    # The first reads also load code and connect.
    await write_chats(node, CHATS_PER_SECOND)
    evict_metadata(testbed)
    row["cold_read_ms"] = await read_ms(node, sample[::NEIGHBOURS][:100])
    return row


async def failover_seconds(nodes: list[Server], victim: Server) -> float:
    """The longest pause of any writer when a node is killed."""
    prefix = f"/failover/{random.getrandbits(32)}"
    writers = [Writer(nodes, f"{prefix}/{number}") for number in range(9)]
    async with load.session() as http:
        await asyncio.gather(*(http.put(writer.url) for writer in writers))
        tasks = [asyncio.create_task(writer.run(http)) for writer in writers]
        await asyncio.sleep(1)
        if not any(writer.url.startswith(victim.url) for writer in writers):
            transfer = {"stream": f"{prefix}/0", "to": nodes.index(victim) + 1}
            async with aiohttp.ClientSession(raise_for_status=True) as admin:
                await admin.post(f"{victim.admin}/admin/transfer", json=transfer)
        await asyncio.sleep(2)
        for writer in writers:
            writer.longest_gap = 0
        victim.kill()
        await asyncio.sleep(3)
        while any(writer.last_success < time.monotonic() - 0.2 for writer in writers):
            await asyncio.sleep(0.05)
        for task in tasks:
            task.cancel()
        for writer in writers:
            await writer.verify(http)
            await http.delete(writer.url)
    victim.start()
    await ready(victim)
    return max(writer.longest_gap for writer in writers)


async def fall_behind(writer: Server, absent: Server) -> None:
    """Stops a node until the log that it needs is gone."""
    await absent.stop()

    async def add_entries(count: int) -> None:
        for number in range(count):
            await http.post(f"{writer.admin}/admin/nodes/1", json={"slots": 2 - number % 2})

    async with aiohttp.ClientSession(raise_for_status=True) as http:
        # The leader keeps 1,000 entries, and those for a node that has responded within 15 s.
        await asyncio.gather(add_entries(1_100), asyncio.sleep(15))
        snapshots = await writer.metric(SNAPSHOTS)
        while await writer.metric(SNAPSHOTS) == snapshots:
            await add_entries(100)


async def three_nodes(testbed: Testbed, settings: Settings, first: Server, limit: str) -> Row:
    """Two nodes join, and then go through failures."""
    nodes = [first, *(testbed.join(settings.binary, number, first, limit) for number in (2, 3))]
    joined = asyncio.gather(*map(ready, nodes[1:]))
    row = {"join_s": await while_writing(first, seconds_of(joined))}
    row |= {"joined_peak_mib": max(map(peak_mib, nodes[1:])), "sender_peak_mib": peak_mib(first)}
    return row | await failures(nodes)


async def failures(nodes: list[Server]) -> Row:
    """Each node is killed once, and then one returns after a long time."""
    first = nodes[0]
    row = {"failover_s": median([await failover_seconds(nodes, victim) for victim in nodes])}
    await fall_behind(first, nodes[2])
    nodes[2].start()
    row["return_s"] = await while_writing(first, seconds_of(ready(nodes[2])))
    # The log of a small cluster may still suffice.
    row["returned_snapshots"] = await nodes[2].metric("headwater_raft_snapshots_installed_total")
    return row | {"returned_peak_mib": peak_mib(nodes[2])}


async def footprint(settings: Settings, workload: str, days: float, limit_mib: int) -> Row:
    with Testbed() as testbed:
        options = DEVICE_OPTIONS if workload == "devices" else ()
        summary, sample = await aged(testbed, settings, workload, days, *options)
        limit = f"--memory-limit={limit_mib}MiB"
        [node] = await testbed.cluster(settings.binary, 1, limit)
        row = {name: summary[name] for name in ("streams", "runs")}
        if workload == "chats":
            row["flushed_kb_per_chat"] = await while_writing(node, flushed_kb_per_chat(node))
        else:
            names = [f"/{workload}/{number}" for number in range(OPEN_STREAMS[workload])]
            await append_to(node, sorted(set(names) - set(sample)) * 3)
        await while_writing(node, archive_snapshot(node))
        row |= await one_node(testbed, node, sample)
        return row if settings.quick else row | await three_nodes(testbed, settings, node, limit)


async def chats(settings: Settings) -> AsyncIterator[Row]:
    """`--only` gives the numbers of old chats. `--quick` leaves out the cluster of three."""
    for count in settings.only or (1_000, 1_000_000, 10_000_000):
        yield await footprint(settings, "chats", count / CHATS_PER_DAY, 512)


async def devices(settings: Settings) -> AsyncIterator[Row]:
    """`--only` gives the ages in days."""
    for days in settings.only or [365]:
        yield await footprint(settings, "devices", days, 1024)


async def feeds(settings: Settings) -> AsyncIterator[Row]:
    """`--only` gives the ages in days. Nine days have 31 million runs."""
    for days in settings.only or [9]:
        yield await footprint(settings, "feeds", days, 1024)


def run_for_peak_mib(command: list[str]) -> float:
    with subprocess.Popen(command, stdout=subprocess.DEVNULL) as process:
        _, status, usage = os.wait4(process.pid, 0)
    if status:
        raise RuntimeError(f"`{command[1]}` failed")
    return usage.ru_maxrss / 1024


async def restore(settings: Settings) -> AsyncIterator[Row]:
    """One node archives `--streams` chats, loses its directory, and is restored."""
    with Testbed() as testbed:
        days = (settings.streams or 30_000_000) / CHATS_PER_DAY
        summary, sample = await aged(testbed, settings, "chats", days)
        [node] = await testbed.cluster(settings.binary, 1, "--memory-limit=512MiB")
        row = {"streams": summary["streams"]}
        row["archive_s"] = await while_writing(node, seconds_of(archive_snapshot(node)))
        row["archive_peak_mib"] = peak_mib(node)
        node.kill()
        shutil.rmtree(testbed.path / "1")

        start, (binary, _, *flags) = time.monotonic(), testbed.serve(settings.binary, 1)
        row["restore_peak_mib"] = run_for_peak_mib([binary, "restore", "--yes", *flags])
        node.start()
        await ready(node)
        row["restore_s"] = time.monotonic() - start
        await read_ms(node, sample)
        yield row | {"compared_streams": len(sample), "restored_peak_mib": peak_mib(node)}
