"""Takes the samples of bulk.py with the Python client. `append` works as calls.mjs does."""

import asyncio
import json
import sys
import time
import uuid
from collections.abc import AsyncIterator, Awaitable, Callable
from statistics import median

import httpx
from headwater_client import AsyncHeadwater, Headwater

URL = sys.argv[2]
COUNT, ROUNDS = map(int, sys.argv[3:])
MESSAGES = [{"type": "text-delta", "delta": f"word {number}"} for number in range(COUNT)]


async def source() -> AsyncIterator[object]:
    for message in MESSAGES:
        yield message


async def append(streams: AsyncHeadwater, name: str) -> None:
    await streams.create(name)
    await asyncio.gather(*(streams.append(name, message) for message in MESSAGES))
    await streams.stop(name)


async def write(streams: AsyncHeadwater, name: str) -> None:
    await streams.write(name, source())


async def cpu_ms(streams: AsyncHeadwater, store: Callable[[AsyncHeadwater, str], Awaitable[None]]) -> float:
    name = f"/python/{uuid.uuid4()}"
    before = time.process_time()
    await store(streams, name)
    used = time.process_time() - before
    assert (await streams.history(name)).messages == MESSAGES
    return 1000 * used


async def compare_appends() -> dict[str, float]:
    async with AsyncHeadwater(URL) as streams:
        rounds = [(await cpu_ms(streams, append), await cpu_ms(streams, write)) for _ in range(ROUNDS)]
    appends, writes = zip(*rounds, strict=True)
    return {"append_cpu_ms": median(appends), "write_cpu_ms": median(writes)}


def plain_names(http: httpx.Client) -> list[str]:
    names = []
    query = {"prefix": "/", "limit": "1000"}
    while True:
        page = http.get(f"{URL}/__ds/streams", params=query).json()
        names += [row["name"] for row in page["streams"]]
        if page["next"] is None:
            return names
        query["after"] = page["next"]


async def async_names(streams: AsyncHeadwater) -> list[str]:
    return [stream.name async for stream in streams.list("/")]


def elapsed_ms(names: Callable[[], list[str]]) -> float:
    started = time.monotonic()
    assert len(names()) == COUNT
    return 1000 * (time.monotonic() - started)


def compare_listings() -> dict[str, float]:
    with httpx.Client() as http, Headwater(URL) as blocking, asyncio.Runner() as runner:
        streams = AsyncHeadwater(URL)
        listings: dict[str, Callable[[], list[str]]] = {
            "httpx": lambda: plain_names(http),
            "blocking": lambda: [stream.name for stream in blocking.list("/")],
            "async": lambda: runner.run(async_names(streams)),
        }
        rounds = [{client: elapsed_ms(names) for client, names in listings.items()} for _ in range(ROUNDS)]
        runner.run(streams.aclose())
    return {client: median(times[client] for times in rounds) for client in listings}


if __name__ == "__main__":
    print(json.dumps(asyncio.run(compare_appends()) if sys.argv[1] == "append" else compare_listings()))
