"""Takes the samples of `replies.py` with the Python client."""

import asyncio
import json
import sys
import time
import uuid
from collections.abc import AsyncIterator

from headwater_client import AsyncHeadwater

RATE, TOKENS, REPLIES, STOPS, SILENT_STOPS, NEIGHBOURS, HAS_BATCHES = map(int, sys.argv[3:])
ROOT = f"/python/{uuid.uuid4()}"
writer = AsyncHeadwater(sys.argv[1]) if HAS_BATCHES else AsyncHeadwater(sys.argv[1], batch_delay=None)
reader = AsyncHeadwater(sys.argv[2])
samples: dict[str, list[float]] = {"appends": [], "firsts": [], "delays": [], "ends": [], "writing": [], "silent": []}


def now() -> float:
    return 1000 * time.monotonic()


async def tokens(count: int) -> AsyncIterator[tuple[int, float]]:
    """Each token has the time at which it is due, so that a client that holds up its source gains nothing."""
    start = now()
    for number in range(count):
        due = start + 1000 * number / RATE
        await asyncio.sleep(max(0, due - now()) / 1000)
        yield number, due


async def lone_appends(name: str) -> None:
    await writer.create(name)
    await writer.append(name, "opens the stream")
    for _ in range(20):
        await asyncio.sleep(0.1)
        start = now()
        await writer.append(name, "token")
        samples["appends"].append(now() - start)


async def whole_reply(name: str) -> None:
    reply = writer.write(name, tokens(TOKENS))
    await reply.created
    numbers = []
    async for number, due in reader.read(name):
        samples["delays"].append(now() - due)
        numbers.append(number)
    samples["ends"].append(now() - due)
    await reply
    assert numbers == list(range(TOKENS)), f"{name} is not exact"


async def stopped_reply(name: str, kind: str, pause: float) -> None:
    async def source() -> AsyncIterator[object]:
        try:
            async for token in tokens(1 if kind == "silent" else 60 * RATE):
                yield token
            await asyncio.sleep(60)
        finally:
            samples[kind].append(now() - stopped_at)

    start = now()
    reply = writer.write(name, source())
    await reply.created
    await anext(aiter(reader.read(name)))
    samples["firsts"].append(now() - start)
    await asyncio.sleep(pause)
    stopped_at = now()
    await reader.stop(name)
    assert (await reply).reason == "stopped"


async def main() -> None:
    async with writer, reader:
        for number in range(NEIGHBOURS):
            await writer.write(f"{ROOT}/neighbours/{number}", tokens(sys.maxsize)).created
        await lone_appends(f"{ROOT}/lone")
        for number in range(REPLIES):
            await whole_reply(f"{ROOT}/whole/{number}")
        # The pauses spread the stops over a batch's request, and over the second between two renewals.
        for number in range(STOPS):
            await stopped_reply(f"{ROOT}/writing/{number}", "writing", 0.1 * number / STOPS)
        for number in range(SILENT_STOPS):
            await stopped_reply(f"{ROOT}/silent/{number}", "silent", (number + 1) / SILENT_STOPS)
    print(json.dumps(samples))


if __name__ == "__main__":
    asyncio.run(main())
