"""The `write` role of backend.mjs, with our Python client or redis-py. The event loop's name comes first."""

import asyncio
import json
import sys
import time
from collections.abc import AsyncIterator, Awaitable, Sequence
from statistics import mean

import uvloop
from headwater_client import AsyncHeadwater
from redis.asyncio import Redis

URL = sys.argv[3]
REPLIES, RATE, WARM_UP, SECONDS = map(int, sys.argv[4:])
LAG_INTERVAL = 0.01


class Models:
    def __init__(self) -> None:
        self.started: asyncio.Future[float] = asyncio.get_running_loop().create_future()
        self.produced = 0

    async def tokens(self, reply: int) -> AsyncIterator[object]:
        start = await self.started
        for number in range(RATE * (WARM_UP + SECONDS)):
            due = start + (number + reply / REPLIES) / RATE
            wait = due - time.monotonic()
            if wait > 0:
                await asyncio.sleep(wait)
            self.produced += 1
            yield {"type": "text-delta", "id": "0", "delta": f"<{number} {due * 1000:.1f}>"}


def report(**row: float) -> None:
    print(json.dumps(row), flush=True)


async def write_to_redis(client: Redis, name: str, source: AsyncIterator[object]) -> None:
    """As with our client, the tokens that arrive during one request go together in the next."""
    waiting: list[object] = []

    async def send() -> None:
        while waiting:
            data = json.dumps(waiting)
            waiting.clear()
            await client.xadd(name, {"data": data})

    sending = asyncio.create_task(send())
    async for token in source:
        waiting.append(token)
        if sending.done():
            sending = asyncio.create_task(send())
    await sending
    await client.xadd(name, {"end": "1"})


async def watch_lag(lags: list[float]) -> None:
    while True:
        start = time.monotonic()
        await asyncio.sleep(LAG_INTERVAL)
        lags.append(time.monotonic() - start - LAG_INTERVAL)


async def measure(models: Models, writes: Sequence[Awaitable[object]]) -> None:
    report()
    await asyncio.to_thread(sys.stdin.readline)
    models.started.set_result(time.monotonic())
    await asyncio.sleep(WARM_UP)
    before = models.produced
    lags: list[float] = []
    watcher = asyncio.create_task(watch_lag(lags))
    report()
    for write in writes:
        await write
    watcher.cancel()
    report(tokens=models.produced - before, lag_ms=1000 * mean(lags))
    await asyncio.to_thread(sys.stdin.read)


async def main() -> None:
    models = Models()
    sources = [(f"/replies/{reply}", models.tokens(reply)) for reply in range(REPLIES)]
    if URL.startswith("redis:"):
        async with Redis.from_url(URL, max_connections=REPLIES) as client:
            await measure(models, [asyncio.create_task(write_to_redis(client, *source)) for source in sources])
    else:
        async with AsyncHeadwater(URL) as streams:
            replies = [streams.write(*source) for source in sources]
            for reply in replies:
                await reply.created
            await measure(models, replies)


if __name__ == "__main__":
    if sys.argv[1] == "uvloop":
        uvloop.run(main())
    else:
        asyncio.run(main())
