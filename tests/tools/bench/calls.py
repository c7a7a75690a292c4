"""Takes the samples of bulk.py with the Python client. `append` works as calls.mjs does."""

import asyncio
import gc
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


def plain_messages(http: httpx.Client, name: str) -> list[object]:
    messages = []
    offset = "-1"
    while True:
        response = http.get(URL + name, params={"offset": offset})
        messages += response.json()
        if "Stream-Closed" in response.headers:
            return messages
        offset = response.headers["Stream-Next-Offset"]


def read_cpu_ms(read: Callable[[], list[object]]) -> float:
    # A full collection would otherwise charge one reader for the objects of both.
    gc.collect()
    before = time.process_time()
    messages = read()
    used = time.process_time() - before
    assert messages == MESSAGES
    return 1000 * used


def compare_reads() -> dict[str, float]:
    name = f"/python/{uuid.uuid4()}"
    with httpx.Client() as http, Headwater(URL) as blocking:
        http.put(URL + name, json=MESSAGES, headers={"Stream-Closed": "true"}).raise_for_status()
        reads: dict[str, Callable[[], list[object]]] = {
            "httpx_cpu_ms": lambda: plain_messages(http, name),
            "read_cpu_ms": lambda: list(blocking.read(name)),
        }
        rounds = [{column: read_cpu_ms(read) for column, read in reads.items()} for _ in range(ROUNDS)]
    return {column: median(times[column] for times in rounds) for column in reads}


COMPARISONS: dict[str, Callable[[], dict[str, float]]] = {
    "append": lambda: asyncio.run(compare_appends()),
    "list": compare_listings,
    "read": compare_reads,
}

if __name__ == "__main__":
    print(json.dumps(COMPARISONS[sys.argv[1]]()))
