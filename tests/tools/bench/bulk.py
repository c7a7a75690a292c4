"""Many small operations through one client: appends to one stream, a long listing, a read, and a copy of chats."""

import asyncio
import json
import time
from collections.abc import AsyncIterator
from pathlib import Path

import load
from bucket import Bucket
from replies import PYTHON, languages
from servers import Server, Testbed
from settings import HERE, LabelledRow, Row, Settings, medians

CALLERS = {"typescript": ["node", HERE / "calls.mjs"], "python": [*PYTHON, HERE / "calls.py", "append"]}
APPENDS = 2000
APPEND_LIMIT = 5
LIST_LIMIT = 3
READ_LIMIT = 2
# By the number of messages.
READ_ROUNDS = {2000: 101, 200_000: 9}
COPY_LIMIT = 1.3
WIDEST = ["--parallel=256"]
CHAT = json.dumps([{"type": "text-delta", "id": "0", "delta": f"word {number}"} for number in range(100)])


def verdict(ratio: float, limit: float) -> LabelledRow:
    return {"ratio": ratio, "limits": "met" if ratio <= limit else "MISSED"}


async def concurrent_appends(settings: Settings) -> AsyncIterator[LabelledRow]:
    with Testbed() as testbed:
        [node] = await testbed.cluster(settings.binary, 1)
        for language in languages(settings):
            row = await load.measure(*CALLERS[language], node.url, APPENDS, settings.repetitions(9))
            yield {"client": language, **row, **verdict(row["append_cpu_ms"] / row["write_cpu_ms"], APPEND_LIMIT)}


async def python_listing(settings: Settings) -> AsyncIterator[LabelledRow]:
    streams = settings.streams or 20_000
    with Testbed() as testbed:
        [node] = await testbed.cluster(settings.binary, 1, "--allow-listing")
        await load.create(node.url, streams)
        row = await load.measure(*PYTHON, HERE / "calls.py", "list", node.url, streams, settings.repetitions(5))

    plain = row.pop("httpx")
    for client, time_ms in row.items():
        yield {"client": client, "ms": time_ms, "httpx_ms": plain, **verdict(time_ms / plain, LIST_LIMIT)}


async def python_reading(settings: Settings) -> AsyncIterator[LabelledRow]:
    with Testbed() as testbed:
        [node] = await testbed.cluster(settings.binary, 1)
        for messages, default_rounds in READ_ROUNDS.items():
            rounds = settings.repetitions(default_rounds)
            row = await load.measure(*PYTHON, HERE / "calls.py", "read", node.url, messages, rounds)
            yield {"messages": messages, **row, **verdict(row["read_cpu_ms"] / row["httpx_cpu_ms"], READ_LIMIT)}


async def write_chats(node: Server, count: int) -> None:
    headers = {"content-type": "application/json", "stream-closed": "true"}
    numbers = iter(range(count))

    async def write() -> None:
        for number in numbers:
            await http.put(f"{node.url}/chats/{number}", data=CHAT, headers=headers)

    async with load.session() as http:
        await asyncio.gather(*(write() for _ in range(32)))


async def copy(binary: Path, source: str, destination: str, bucket: Bucket, *flags: str) -> Row:
    await bucket.requests()
    started = time.monotonic()
    await load.output(binary, "copy", source, destination, *flags)
    seconds = time.monotonic() - started

    requests = await bucket.requests()
    return {"s": seconds, "puts": sum(count for kind, count in requests.items() if kind.startswith("PUT"))}


async def copied_chats(settings: Settings) -> AsyncIterator[LabelledRow]:
    """Compares the default with the most parallel copy that `--baseline` can make."""
    chats = settings.streams or 1000
    with Testbed() as disk, Bucket() as bucket:
        [source] = await disk.cluster(settings.binary, 1, "--allow-listing")
        await write_chats(source, chats)
        await bucket.start()
        destination = bucket.node(settings.binary, 2)
        await destination.ready()

        variants = {"default": (settings.binary, []), "widest": (settings.baseline or settings.binary, WIDEST)}
        runs: dict[str, list[Row]] = {name: [] for name in variants}
        for number in range(settings.repetitions(3)):
            for name, (binary, flags) in variants.items():
                prefix = f"{destination.url}/{name}{number}/"
                runs[name].append(await copy(binary, f"{source.url}/chats/", prefix, bucket, *flags))

    row = medians(runs)
    yield {"chats": chats, **row, **verdict(row["default_s"] / row["widest_s"], COPY_LIMIT)}
