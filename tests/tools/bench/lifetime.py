"""The memory of processes that have served many streams themselves."""

import asyncio
from collections.abc import AsyncIterator, Awaitable
from typing import Literal

import load
from servers import Server, Testbed
from settings import HERE, MIB, Row, Settings

Kind = Literal["put", "closed", "abandoned"]


async def write(
    nodes: list[Server], kind: Kind, streams: int, rate: int = 0, connections: int = 64
) -> Row:
    urls = [node.url for node in nodes]
    return await load.measure("node", HERE / "chats.mjs", kind, streams, rate, connections, *urls)


async def with_peak(nodes: list[Server], work: Awaitable[Row]) -> Row:
    """Adds the highest memory use of any node, as `--memory-limit` counts it."""
    task, peak = asyncio.ensure_future(work), 0
    while not task.done():
        peak = max(peak, *(node.memory("RssAnon") for node in nodes))
        await asyncio.sleep(0.05)
    return task.result() | {"peak_mib": peak / MIB}


async def one_process(kind: Kind, settings: Settings) -> AsyncIterator[Row]:
    with Testbed() as testbed:
        [node] = await testbed.cluster(settings.binary, 1, "--memory-limit=256MiB")
        row = await with_peak([node], write([node], kind, settings.streams or 1_000_000))
        await asyncio.sleep(settings.seconds or 25)
        yield row | {"resting_mib": node.memory("RssAnon") / MIB}


async def list_and_create(node: Server, polls_per_second: int, seconds: int) -> Row:
    async with load.session() as http:
        await http.put(f"{node.url}/quiet")

        async def list_for_ever() -> None:
            after = ""
            while True:
                query = {"limit": "1000", "after": after}
                page = await (await http.get(f"{node.url}/__ds/streams", params=query)).json()
                after = page["next"] or ""

        async def poll(delay: float) -> None:
            await asyncio.sleep(delay)
            await http.get(f"{node.url}/quiet?offset=now&live=long-poll", raise_for_status=False)

        polls = (poll(number / polls_per_second) for number in range(polls_per_second * seconds))
        async with asyncio.TaskGroup() as group:
            tasks = [group.create_task(work) for work in (list_for_ever(), *polls)]
            row = await write([node], "put", 20 * seconds, 20)
            for task in tasks:
                task.cancel()
        return row


async def long_polls(settings: Settings) -> AsyncIterator[Row]:
    """Lists idle streams and creates others, without and with waiting readers."""
    flags = "--memory-limit=256MiB", "--allow-listing"
    with Testbed() as testbed:
        [node] = await testbed.cluster(settings.binary, 1, *flags)
        await write([node], "put", settings.streams or 300_000)
        for polls in 0, 10:
            await node.stop()
            node.start()
            await node.ready()
            work = list_and_create(node, polls, settings.seconds or 20)
            yield {"polls_per_second": polls} | await with_peak([node], work)
