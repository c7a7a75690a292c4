"""How costs change with a cluster's age. The clusters come from tests/tools/ageing."""

import asyncio
import os
import random
import time
from collections.abc import AsyncIterator
from statistics import median

import load
from servers import Server, Testbed
from settings import MIB, Row, Settings

CHATS_PER_DAY = 1_000_000
CHAT = bytes(ord("a") + position % 26 for position in range(20_000))
# Tokens arrive in this many appends, a second apart.
APPENDS = 4
STORE_REQUESTS = "puts", "gets", "lists", "deletes"


async def aged(
    testbed: Testbed, settings: Settings, workload: str, days: float, *options: str
) -> tuple[Row, list[str]]:
    """Builds the data directory and the store. Returns the summary and the readable streams."""
    tool, sample = (settings.binary.with_name("headwater-ageing"), testbed.path / "sample")
    if not tool.is_file():
        raise RuntimeError(f"{tool} does not exist: run `cargo build --release --workspace`")
    places = (f"--data={testbed.path / '1'}", f"--store={testbed.store}", f"--sample={sample}")
    summary = await load.measure(tool, workload, f"--days={days}", *places, *options)
    return summary, sample.read_text().split()


async def write_chats(node: Server, count: int, per_second: int = 50) -> None:
    size = len(CHAT) // APPENDS

    async def chat(number: int) -> None:
        await asyncio.sleep(number / per_second)
        url = f"{node.url}/chats/{random.getrandbits(128):032x}"
        await http.put(url)
        for start in range(0, len(CHAT), size):
            await http.post(url, data=CHAT[start : start + size])
            await asyncio.sleep(1)

    async with load.session() as http:
        await asyncio.gather(*map(chat, range(count)))


async def purge(node: Server) -> Row:
    async with load.session() as http:
        request: dict[str, int] = {}
        while True:
            status = await (await http.post(f"{node.admin}/admin/purge", json=request)).json()
            if status["step"] == "done":
                return {name: status[name] for name in ("rewritten_objects", "copied_bytes")}
            request = {"index": status["index"]}
            await asyncio.sleep(0.1)


async def store_costs(node: Server) -> Row:
    counts = [await node.metric(f"headwater_store_{name}_total") for name in STORE_REQUESTS]
    return {
        "store_requests": sum(counts),
        "store_bytes": await node.metric("headwater_store_put_bytes_total"),
    }


async def costs_at(settings: Settings, chats: int) -> Row:
    seconds, count = settings.seconds or 60, 2_000
    with Testbed() as testbed:
        await aged(testbed, settings, "chats", chats / CHATS_PER_DAY)
        [node] = await testbed.cluster(settings.binary, 1)
        # A restored cluster soon rewrites its archive. After that, it waits for a log as large.
        while await node.metric("headwater_archive_snapshot_age_seconds") == 0:
            await write_chats(node, 250)
        await purge(node)
        await asyncio.sleep(10)
        cpu = node.cpu_seconds()
        await asyncio.sleep(seconds)
        idle = (node.cpu_seconds() - cpu) * 100 / seconds
        before = await store_costs(node)
        await write_chats(node, count)
        # Commits and checks the new chats, as the next erasure would.
        await purge(node)
        after = await store_costs(node)
        per_chat = {f"{name}_per_chat": (after[name] - before[name]) / count for name in after}
        return {"idle_cpu_percent": idle} | per_chat


async def background(settings: Settings) -> AsyncIterator[Row]:
    """The cost of an idle node and of new chats, beside `--streams` old chats and ten times as many."""
    small = settings.streams or 150_000
    young, old = [await costs_at(settings, chats) for chats in (small, 10 * small)]
    yield {"chats": small} | young
    yield {"chats": 10 * small} | old
    yield {f"{name}_ratio": old[name] / young[name] for name in old}


async def erasures(settings: Settings) -> AsyncIterator[Row]:
    """Six erasures, with a thousandth of the chats deleted before each."""
    chats = settings.streams or 30_000
    with Testbed() as testbed:
        options = ("--sample-every=1", "--cluster-version=17" if settings.baseline else "")
        _, names = await aged(
            testbed, settings, "chats", chats / CHATS_PER_DAY, *filter(None, options)
        )
        [node] = await testbed.cluster(settings.baseline or settings.binary, 1)
        random.Random(1).shuffle(names)
        for _ in range(6):
            async with load.session() as http:
                for _ in range(chats // 1_000):
                    await http.delete(node.url + names.pop())
            start, work = time.monotonic(), await purge(node)
            yield {
                "rewritten_objects": work["rewritten_objects"],
                "copied_mib": work["copied_bytes"] / MIB,
                "copied_percent": work["copied_bytes"] * 100 / (len(names) * len(CHAT)),
                "seconds": time.monotonic() - start,
            }
        async with load.session() as http:
            for name in names[:100]:
                if await (await http.get(f"{node.url}{name}?offset=-1")).read() != CHAT:
                    raise RuntimeError(f"{name} has changed")


async def read_ms(node: Server, names: list[str]) -> float:
    """Checks the bytes of each stream, and returns the median time of a read."""
    times = []
    async with load.session() as http:
        for name in names:
            start = time.monotonic()
            body = await (await http.get(f"{node.url}{name}?offset=-1")).read()
            times.append((time.monotonic() - start) * 1000)
            if not body or not all(
                byte == CHAT[at % 26] for at, byte in enumerate(body[: len(CHAT)])
            ):
                raise RuntimeError(f"{name} has changed")
    return median(times) if times else 0


async def write_until_ready(writer: Server, starting: Server) -> None:
    async with load.session() as http:
        while starting.process.poll() is None:
            await write_chats(writer, 48, per_second=12)
            async with http.get(f"{starting.admin}/ready", raise_for_status=False) as response:
                if response.ok:
                    return
    raise RuntimeError(f"the node has exited: see {starting.log}")


def evict_metadata(testbed: Testbed) -> None:
    os.sync()
    for path in (testbed.path / "1/snapshots").iterdir():
        with path.open("rb") as file:
            os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)


async def footprint(settings: Settings, workload: str, days: float, limit_mib: int) -> Row:
    """One node through new chats, an erasure, a kill, cold reads and a node that joins."""
    with Testbed() as testbed:
        summary, sample = await aged(testbed, settings, workload, days)
        limit = f"--memory-limit={limit_mib}MiB"
        [node] = await testbed.cluster(settings.binary, 1, limit)
        chats = 12 * (settings.seconds or 120)
        await write_chats(node, chats, per_second=12)
        await purge(node)
        row = {name: summary[name] for name in ("streams", "runs")} | {
            "peak_mib": node.memory("VmHWM") / MIB,
            "used_mib": node.memory("RssAnon") / MIB,
            "file_mib": await node.metric("headwater_metadata_bytes") / MIB,
            "flushed_kb_per_chat": await node.metric("headwater_raft_snapshot_bytes_built_total")
            / chats
            / 1000,
        }
        node.kill()
        evict_metadata(testbed)
        start = time.monotonic()
        node.start()
        await node.ready()
        row["restart_s"] = time.monotonic() - start
        evict_metadata(testbed)
        row["cold_read_ms"] = await read_ms(node, random.sample(sample, min(len(sample), 200)))

        start = time.monotonic()
        joined = testbed.join(settings.binary, 2, node, limit)
        await write_until_ready(node, joined)
        return row | {
            "join_s": time.monotonic() - start,
            "joined_peak_mib": joined.memory("VmHWM") / MIB,
            "sender_peak_mib": node.memory("VmHWM") / MIB,
        }


async def chats(settings: Settings) -> AsyncIterator[Row]:
    """`--only` gives the numbers of old chats."""
    for count in settings.only or (1_000_000, 10_000_000):
        yield await footprint(settings, "chats", count / CHATS_PER_DAY, 512)


async def devices(settings: Settings) -> AsyncIterator[Row]:
    """`--only` gives the ages in days."""
    for days in settings.only or [365]:
        yield await footprint(settings, "devices", days, 1024)


async def feeds(settings: Settings) -> AsyncIterator[Row]:
    """`--only` gives the ages in days. Nine days have 31 million runs."""
    for days in settings.only or [9]:
        yield await footprint(settings, "feeds", days, 1024)
