"""Load generators that work with any Durable Streams server."""

import asyncio
import json
import os
import random
import string
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable
from contextlib import AbstractAsyncContextManager, asynccontextmanager

import aiohttp
from settings import HERE, MIB, Row


def session() -> aiohttp.ClientSession:
    return aiohttp.ClientSession(
        connector=aiohttp.TCPConnector(limit=0),
        headers={"content-type": "application/octet-stream"},
        timeout=aiohttp.ClientTimeout(total=60),
        raise_for_status=True,
    )


async def output(*command: object) -> str:
    process = await asyncio.create_subprocess_exec(
        *map(str, command), stdout=asyncio.subprocess.PIPE
    )
    stdout, _ = await process.communicate()
    if process.returncode:
        raise RuntimeError(f"{command[0]} exited with status {process.returncode}")
    return stdout.decode()


async def measure(*command: object) -> Row:
    """Runs a program whose last line of output is a JSON object."""
    return dict(json.loads((await output(*command)).splitlines()[-1]))


async def wrk(
    url: str,
    connections: int,
    streams: int,
    seconds: int,
    headers: dict[str, str] | None = None,
    start: int = 0,
    pattern: str = "/s%d",
    kibibytes: int = 1,
) -> Row:
    options = ["-t1", f"-c{connections}", f"-d{seconds}s", "--timeout=30s"]
    options += [f"-H{name}: {value}" for name, value in (headers or {}).items()]
    script = "-s", HERE / "append.lua"
    row = await measure("wrk", *options, *script, url, "--", streams, start, pattern, kibibytes)
    if errors := row.pop("errors"):
        raise RuntimeError(f"{errors} appends to {url} failed")
    return row


async def create(url: str, count: int, pattern: str = "/s%d") -> None:
    """Creates /s0, /s1 and so on. The pattern may have further ranges in the syntax of curl."""
    options = ["-sSf", "--no-progress-meter", "--noproxy", "*", "-L", "--fail-early"]
    parallel = ["--parallel", "--parallel-immediate", "--parallel-max", "200"]
    request = ["-XPUT", "-Hcontent-type:application/octet-stream"]
    paths = pattern.replace("%d", f"[0-{count - 1}]")
    await output("curl", *options, *parallel, *request, url + paths)


async def fill(url: str, mebibytes: int, connections: int = 4) -> None:
    """Creates a stream and appends 1 MiB at a time."""
    body, remaining = os.urandom(MIB), iter(range(mebibytes))

    async def write() -> None:
        for _ in remaining:
            await http.post(url, data=body)

    async with session() as http:
        await http.put(url)
        await asyncio.gather(*(write() for _ in range(connections)))


def messages(size: int) -> list[str]:
    """JSON messages of random words. With a comma each, they take exactly `size` bytes."""
    chance = random.Random(size)
    words = ["".join(chance.choices(string.ascii_lowercase, k=chance.randint(2, 9))) for _ in range(5000)]
    result: list[str] = []
    while size > 1000:
        text = " ".join(chance.choices(words, k=chance.randint(5, 40)))
        result.append(f'{{"id":{len(result)},"type":"text","text":"{text}"}}')
        size -= len(result[-1]) + 1
    return [*result, json.dumps("x" * (size - 3))]


async def fill_json(url: str, mebibytes: int) -> None:
    """Like `fill`, with `messages`."""
    headers = {"content-type": "application/json"}
    body = f"[{','.join(messages(MIB))}]".encode()
    async with session() as http:
        await http.put(url, headers=headers)
        for _ in range(mebibytes):
            await http.post(url, data=body, headers=headers)


async def read(url: str, mebibytes: int, times: int = 1, client: str = "http") -> Row:
    return await measure("node", HERE / "catch-up.mjs", url, mebibytes * MIB, times, client)


async def numbers(http: aiohttp.ClientSession, url: str) -> list[int]:
    """Reads a stream of numbered lines."""
    data, offset, done = b"", "-1", False
    while not done:
        response = await http.get(url, params={"offset": offset})
        data += await response.read()
        offset = response.headers["stream-next-offset"]
        done = "stream-up-to-date" in response.headers
    return list(map(int, data.split()))


async def verify(http: aiohttp.ClientSession, url: str, acknowledged: Iterable[int]) -> None:
    """Checks that a stream of numbered lines has all of these numbers."""
    stored = await numbers(http, url)
    if lost := set(acknowledged) - set(stored):
        raise RuntimeError(f"{url} lost {len(lost)} acknowledged records")


Driver = Callable[[int], Awaitable[Row]]


def sse_readers(
    url: str, readers: int, read_url: str | None = None
) -> AbstractAsyncContextManager[Driver]:
    """Connects readers. Yields a function that appends and returns the delivery delay."""
    return driven("delivery.mjs", url, read_url or url, readers)


@asynccontextmanager
async def driven(script: str, *arguments: object) -> AsyncIterator[Driver]:
    """Runs a script that prints a row once it is ready, and one for each number it is sent."""
    pipe = asyncio.subprocess.PIPE
    process = await asyncio.create_subprocess_exec(
        "node", HERE / script, *map(str, arguments), stdin=pipe, stdout=pipe
    )
    stdin, stdout = process.stdin, process.stdout
    assert stdin and stdout

    async def report() -> Row:
        if not (line := await asyncio.wait_for(stdout.readline(), 120)):
            raise RuntimeError(f"{script} failed with arguments {arguments}")
        return dict(json.loads(line))

    async def drive(number: int) -> Row:
        stdin.write(f"{number}\n".encode())
        return await report()

    try:
        await report()
        yield drive
    finally:
        if process.returncode is None:
            process.kill()
        await process.wait()


async def paced(
    rate: int, seconds: int, send: Callable[[int], Awaitable[object]]
) -> list[float]:
    """Sends at a fixed rate. Returns milliseconds since each intended send time."""
    start, latencies = time.monotonic(), []

    async def timed(number: int) -> None:
        await send(number)
        latencies.append((time.monotonic() - start - number / rate) * 1000)

    async with asyncio.TaskGroup() as tasks:
        for number in range(rate * seconds):
            if (delay := start + number / rate - time.monotonic()) > 0:
                await asyncio.sleep(delay)
            tasks.create_task(timed(number))
    return latencies
