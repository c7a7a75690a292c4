"""How long a single node without a volume takes to serve again."""

import shutil
import statistics
import time
from collections.abc import AsyncIterator

import load
from bucket import Bucket
from settings import Row, Settings

# Most streams of a large cluster are idle.
MAX_OPEN = 10_000


async def auto_restore(settings: Settings) -> AsyncIterator[Row]:
    """From the start of a process with an empty disk to its first acknowledged append."""
    streams = settings.streams or 10_000
    with Bucket() as bucket:
        await bucket.start()
        (node,) = await bucket.cluster(settings.binary, 1, "--auto-restore")
        await load.create(node.url, streams)
        for is_killed in False, True:
            seconds = []
            for _ in range(settings.repetitions(3)):
                await load.wrk(node.url, 512, min(streams, MAX_OPEN), settings.seconds or 6)
                opened = await node.metric("headwater_open_streams")
                if not is_killed:
                    await node.stop()
                else:
                    node.kill()
                shutil.rmtree(bucket.path / "1")
                start = time.monotonic()
                node.start()
                await node.ready()
                await append(f"{node.url}/s1")
                seconds.append(time.monotonic() - start)
            yield {
                "killed": is_killed,
                "streams": streams,
                "open": opened,
                "median_s": statistics.median(seconds),
                "max_s": max(seconds),
            }


async def append(url: str) -> None:
    async with load.session() as http:
        for _ in range(100):
            response = await http.post(url, data=b"x", raise_for_status=False)
            if response.status != 503:
                break
        response.raise_for_status()
