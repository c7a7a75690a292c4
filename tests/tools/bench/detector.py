"""The price of quick failure detection: false alarms and idle CPU time."""

import asyncio
import itertools
import os
import signal
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import ExitStack
from statistics import median

import load
from cluster import Cluster, private_cluster
from network import NODES
from servers import Testbed
from settings import Row, Settings
from testkit.processes import DIES_WITH_PARENT
from workload import workload


async def busy_host(_: Cluster, seconds: int) -> None:
    command = [*DIES_WITH_PARENT, "sh", "-c", "while :; do :; done"]
    with ExitStack() as stack:
        for _process in range(4 * len(os.sched_getaffinity(0))):
            stack.callback((await asyncio.create_subprocess_exec(*command)).kill)
        await asyncio.sleep(seconds)


async def poor_network(cluster: Cluster, seconds: int) -> None:
    directions = list(itertools.permutations(NODES, 2))
    cluster.network.delay(directions, 0.075)
    await cluster.network.lose(directions, 2)
    await asyncio.sleep(seconds)


async def all_stopped(cluster: Cluster, seconds: int) -> None:
    for number, wait in (signal.SIGSTOP, seconds), (signal.SIGCONT, 8):
        for node in cluster.nodes.values():
            node.process.send_signal(number)
        await asyncio.sleep(wait)


async def false_alarms(
    disturb: Callable[[Cluster, int], Awaitable[None]], seconds: int, settings: Settings
) -> AsyncIterator[Row]:
    for _ in range(settings.repetitions(1)):
        async with (
            private_cluster(settings.binary) as cluster,
            workload(cluster, list(NODES), interval=0.025) as work,
        ):
            term = (await cluster.admin(1, "cluster"))["term"]
            work.begin()
            await disturb(cluster, settings.seconds or seconds)
            await work.served()
            row = {
                "evictions": len(work.evicted),
                "set_aside": len(work.set_aside),
                "elections": (await cluster.admin(1, "cluster"))["term"] - term,
                "pause_s": work.pause(*NODES),
            }
        yield row


async def idle_cpu(settings: Settings) -> AsyncIterator[Row]:
    """In percent of a core. `--only` sets the number of nodes."""
    seconds = settings.seconds or 20
    for size in settings.only or [30]:
        with Testbed() as testbed:
            nodes = await testbed.cluster(settings.binary, size)
            # The last nodes are still connecting to the others.
            await asyncio.sleep(size / 3)
            async with load.session() as http:
                status = await (await http.get(f"{nodes[0].admin}/admin/cluster")).json()
            for _ in range(settings.repetitions(1)):
                before = [node.cpu_seconds() for node in nodes]
                await asyncio.sleep(seconds)
                used = [(n.cpu_seconds() - b) * 100 / seconds for n, b in zip(nodes, before)]
                leader = used[status["leader"] - 1]
                yield {"nodes": size, "leader_percent": leader, "median_percent": median(used)}
