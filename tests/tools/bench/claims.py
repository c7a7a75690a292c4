"""The size of a claim's response, with one pending stream among few and among many."""

import asyncio
import json
from collections.abc import AsyncIterator

import load
from servers import Testbed
from settings import Row, Settings

FEW, MANY = 30, 3_000
WORKERS = 32


async def claim_bytes(root: str, streams: int) -> int:
    """Subscribes to streams that have data, appends to one of them, and claims the wake."""
    subscription = f"{root}/__ds/subscriptions/workers"
    json_type = {"content-type": "application/json"}
    remaining = iter(range(streams))

    async def create() -> None:
        for number in remaining:
            await http.put(f"{root}/jobs/{number}", data=b"old")

    async with load.session() as http:
        await asyncio.gather(*(create() for _ in range(WORKERS)))
        await http.put(f"{root}/wake", headers=json_type)
        spec = {"type": "pull-wake", "pattern": "jobs/*", "wake_stream": "wake"}
        await http.put(subscription, json=spec, headers=json_type)

        await http.post(f"{root}/jobs/0", data=b"new")
        response = await http.post(f"{subscription}/claim", json={"worker": "w"}, headers=json_type)
        body = await response.read()

    pending = [stream["path"] for stream in json.loads(body)["streams"] if stream["has_pending"]]
    if pending != ["jobs/0"]:
        raise RuntimeError(f"the claim lists {pending} as pending, instead of jobs/0")
    return len(body)


async def response_bytes(settings: Settings) -> AsyncIterator[Row]:
    streams = settings.streams or MANY
    with Testbed() as testbed:
        [node] = await testbed.cluster(settings.binary, 1)
        few = await claim_bytes(f"{node.url}/few", FEW)
        many = await claim_bytes(f"{node.url}/many", streams)
    yield {"streams": streams, "ratio": many / few, "bytes": many, "few_bytes": few}
