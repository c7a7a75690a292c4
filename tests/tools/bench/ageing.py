"""How background work changes with a cluster's age. The clusters come from tests/tools/ageing."""

import asyncio
import random
import time
from collections.abc import AsyncIterator

import load
from servers import Server, Testbed
from settings import MIB, Row, Settings

CHATS_PER_DAY = 1_000_000
CHAT = bytes(ord("a") + position % 26 for position in range(20_000))
# Tokens arrive in this many appends, a second apart.
APPENDS = 4
# The cluster version of the last release.
BASELINE_VERSION = 22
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
        options = ["--sample-every=1"]
        if settings.baseline:
            options.append(f"--cluster-version={BASELINE_VERSION}")

        _, names = await aged(testbed, settings, "chats", chats / CHATS_PER_DAY, *options)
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
