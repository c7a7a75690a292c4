"""The longest time without an acknowledged append when a follower or the leader fails."""

import asyncio
import itertools
import random
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable

from clients import Writer
from cluster import Cluster, Store, others, private_cluster, until
from network import HUB, links
from settings import Row, Settings
from workload import Workload, workload

Trial = Callable[[Workload, int, Settings], Awaitable[Row]]
STREAMS, WAL_OBJECTS, TIMED_STREAMS = 2000, 140, 10


async def rounds(trial: Trial, store: Store, settings: Settings) -> AsyncIterator[Row]:
    """Each trial has a new cluster, because nodes remember earlier faults."""
    for is_leader in (False, True) * settings.repetitions(3):
        async with private_cluster(settings.binary, store) as cluster:
            victim = await cluster.victim(is_leader)
            async with workload(cluster, others(victim), interval=0.025) as work:
                # The random part varies the time since the last heartbeat.
                await asyncio.sleep((settings.seconds or 3) + random.random())
                row = await trial(work, victim, settings)
        yield {"leader": int(is_leader)} | row


async def pauses(work: Workload, victim: int) -> Row:
    work.begin()
    await work.served()
    # Recovery may still disturb the streams.
    await asyncio.sleep(1)
    await work.served()
    return {"pause_s": work.pause(victim), "others_pause_s": work.pause(*others(victim))}


async def kill(work: Workload, victim: int, _: Settings) -> Row:
    work.cluster.nodes[victim].kill()
    return await pauses(work, victim)


async def vanish(work: Workload, victim: int, _: Settings) -> Row:
    """The victim keeps running, and still reaches a store on the local disk."""
    await work.cluster.network.drop(links(victim, HUB, *others(victim)))
    return await pauses(work, victim)


async def for_each(writers: Iterable[Writer], act: Callable[[Writer], Awaitable[None]]) -> None:
    remaining = iter(writers)

    async def worker() -> None:
        for writer in remaining:
            await act(writer)

    await asyncio.gather(*(worker() for _ in range(64)))


async def create_on(cluster: Cluster, node: int, writers: list[Writer]) -> None:
    # Placement follows the slots.
    await cluster.admin(node, f"nodes/{node}", "POST", {"slots": 2 * len(writers)})
    await for_each(writers, Writer.create)
    await cluster.admin(node, f"nodes/{node}", "POST", {"slots": 1})


async def kill_with_backlog(work: Workload, victim: int, settings: Settings) -> Row:
    """Kills an owner of many streams with a long WAL, and throttles the store at that moment."""
    cluster, bucket, count = work.cluster, work.cluster.bucket, settings.streams or STREAMS
    writers = [Writer(cluster.http, work.urls, f"/s{number}") for number in range(count)]
    await create_on(cluster, victim, writers)
    # Streams are recovered in batches, so time some of each.
    for writer in writers[:: -max(count // TIMED_STREAMS, 1)]:
        work.writers[victim].append(writer)
        work.spawn(writer.run(0.1))
    filling = work.spawn(for_each(itertools.cycle(writers), Writer.append))
    await until("a commit", lambda: len(bucket.wal_objects(victim)) < WAL_OBJECTS / 2)
    streams = (await cluster.admin(victim, f"nodes/{victim}"))["opened"]
    await until("a long WAL", lambda: len(bucket.wal_objects(victim)) >= WAL_OBJECTS)
    filling.cancel()
    await bucket.requests()
    await bucket.throttle(200, limit=8)
    cluster.nodes[victim].kill()
    objects = bucket.wal_objects(victim)
    row = await pauses(work, victim)
    reads = await bucket.wal_reads()
    await bucket.throttle(0)
    await for_each(writers, Writer.verify)
    return row | {
        "streams": streams,
        "wal_objects": len(objects),
        "wal_objects_read": sum(key in reads for key in objects),
        "most_gets": max(reads.get(key, 0) for key in objects),
    }
