"""Cold reads of a stream's recent part, and the cost of storing append times."""

import asyncio
import json
import time
from collections.abc import AsyncIterator
from contextlib import ExitStack
from datetime import UTC, datetime
from pathlib import Path

import load
from bucket import Bucket
from compare import STREAMS, Variant, compare
from servers import Server, Testbed
from settings import Row, Settings, medians

# 1 KiB with its separators.
MESSAGE = json.dumps({"text": "x" * 1010})
JSON = {"content-type": "application/json"}
# A minute of ten messages per second.
RECENT = 600


async def fill(url: str, mebibytes: int) -> None:
    body, remaining = f"[{','.join([MESSAGE] * 1024)}]", iter(range(mebibytes))

    async def write() -> None:
        for _ in remaining:
            await http.post(url, data=body, headers=JSON)

    async with load.session() as http:
        await http.put(url, headers=JSON)
        await asyncio.gather(*(write() for _ in range(16)))


async def append_recent(urls: list[str], seconds: int) -> str:
    """Appends `RECENT` messages to each stream, and returns the time before the first."""

    async def append(_: int) -> None:
        for url in urls:
            await http.post(url, data=MESSAGE, headers=JSON)

    await asyncio.sleep(2)
    since = datetime.now(UTC).isoformat()
    async with load.session() as http:
        await load.paced(-(-RECENT // seconds), seconds, append)
    return since


async def cold_read(
    bucket: Bucket, node: Server, url: str, query: dict[str, str], expected: int
) -> Row:
    await node.stop()
    node.start()
    await node.ready()
    async with load.session() as http:
        await http.head(url)
        await bucket.requests()
        start = time.monotonic()
        body = await (await http.get(url, params={"offset": "-1"} | query)).read()
        elapsed = time.monotonic() - start
    if (count := len(json.loads(body))) < expected or count > expected * 1.1:
        raise RuntimeError(f"{url} returned {count} messages for {query}")
    return {
        "ms": elapsed * 1000,
        "round_trips": await bucket.round_trips(),
        "gets": (await bucket.requests())["GET_data"],
    }


async def reads(settings: Settings) -> AsyncIterator[Row]:
    """`--only` gives the two sizes in MiB. The recent messages arrive within `--seconds`."""
    small, large = settings.only or ((2, 20) if settings.quick else (100, 1024))
    with Bucket() as bucket:
        await bucket.start()
        [node] = await bucket.cluster(settings.binary, 1)
        urls = {"small": f"{node.url}/small", "large": f"{node.url}/large"}
        await fill(urls["small"], small)
        await fill(urls["large"], large)
        since = await append_recent(list(urls.values()), settings.seconds or 12)
        for query, expected in ({"tail": "50"}, 50), ({"since": since}, RECENT):
            runs: dict[str, list[Row]] = {name: [] for name in urls}
            for _ in range(settings.repetitions(3)):
                for name, url in urls.items():
                    row = await cold_read(bucket, node, url, query, expected)
                    runs[name].append(row)
            row = medians(runs)
            ratio = row["large_ms"] / row["small_ms"]
            yield {"messages": expected, "large_mib": large, "ratio": ratio} | row


def builds(settings: Settings) -> list[Path]:
    """The baseline twice, which shows the noise, and then the build to measure."""
    if not settings.baseline:
        raise SystemExit("pass the build to compare with as --baseline")
    return [settings.baseline, settings.baseline, settings.binary]


async def start(stack: ExitStack, binary: Path) -> tuple[Testbed, Server]:
    testbed = stack.enter_context(Testbed())
    [node] = await testbed.cluster(binary, 1)
    await load.create(node.url, STREAMS)
    return testbed, node


async def cpu(settings: Settings) -> AsyncIterator[Row]:
    with ExitStack() as stack:
        nodes = [(await start(stack, binary))[1] for binary in builds(settings)]
        rows = await compare([Variant([node]) for node in nodes], 14, settings)
    for number, row in enumerate(rows):
        percent = (row["cpu_us"] / rows[0]["cpu_us"] - 1) * 100
        yield {"baseline": number < 2, "cpu_percent": percent} | row


async def stored_bytes(settings: Settings) -> AsyncIterator[Row]:
    """Each stream gets 1 KiB per second, so that every append needs a time of its own."""
    seconds = settings.seconds or 15

    async def measure(testbed: Testbed, node: Server) -> float:
        async def append(number: int) -> None:
            await http.post(f"{node.url}/s{number % STREAMS}", data=b"x" * 1024)

        async with load.session() as http:
            await load.paced(STREAMS, seconds, append)
        await node.stop()
        files = [it for it in (testbed.path / "store/data").rglob("*") if it.is_file()]
        return sum(file.stat().st_size for file in files) / STREAMS / seconds

    with ExitStack() as stack:
        started = [await start(stack, binary) for binary in builds(settings)]
        sizes = await asyncio.gather(*(measure(*pair) for pair in started))
    for number, size in enumerate(sizes):
        yield {
            "baseline": number < 2,
            "per_append": size,
            "percent": (size / sizes[0] - 1) * 100,
        }
