"""The `follow` role of follow.mjs, with our Python client or redis-py. The event loop's name comes first."""

import asyncio
import json
import sys
import time
from typing import Any

import uvloop
from headwater_client import AsyncHeadwater
from redis.asyncio import Redis

URL = sys.argv[3]
COUNT, RATE, WARM_UP, SECONDS = map(int, sys.argv[4:])
NAMES = [f"/replies/{index}" for index in range(COUNT)]
STAGES = (COUNT, COUNT + RATE * WARM_UP, COUNT + RATE * (WARM_UP + SECONDS))


class Consumer:
    def __init__(self) -> None:
        self.next = dict.fromkeys(NAMES, 0)
        self.tokens = 0

    def receive(self, name: str, token: dict[str, str]) -> None:
        assert int(token["delta"]) == self.next[name], f"{name} is not exact"
        self.next[name] += 1
        self.tokens += 1
        if self.tokens in STAGES:
            print(json.dumps({"tokens": self.tokens, "cpu_us": 1e6 * time.process_time()}), flush=True)


async def follow_redis(consumer: Consumer) -> None:
    client = Redis.from_url(URL, protocol=2, socket_timeout=None, decode_responses=True)
    positions: dict[Any, Any] = dict.fromkeys(NAMES, "0")
    while True:
        streams: Any = await client.xread(positions, block=0)
        for name, entries in streams:
            for _, fields in entries:
                consumer.receive(name, json.loads(fields["data"]))
            positions[name] = entries[-1][0]


async def follow_headwater(consumer: Consumer) -> None:
    streams = AsyncHeadwater(URL)

    async def follow(name: str) -> None:
        async for token in streams.read(name):
            consumer.receive(name, token)

    await asyncio.gather(*map(follow, NAMES))


async def main() -> None:
    await (follow_redis if URL.startswith("redis:") else follow_headwater)(Consumer())


if __name__ == "__main__":
    if sys.argv[1] == "uvloop":
        uvloop.run(main())
    else:
        asyncio.run(main())
