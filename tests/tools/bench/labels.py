"""What the labels of many prefixes cost a cluster."""

import asyncio
from collections.abc import AsyncIterator, Callable, Iterable
from statistics import median

import load
from servers import Server, Testbed
from settings import MIB, Row, Settings

PREFIXES = 100_000
# Requests in each round, and how many are sent at once.
ROUND, WORKERS = 1_000, 8

Body = dict[str, object]


def signup(tenant: int) -> Body:
    labels = {"plan": "pro", "region": "eu", "account": f"acct-{tenant:08}"}
    return {"prefix": f"/t/{tenant}/", "set": labels}


def quota(tenant: int) -> Body:
    return {"prefix": f"/t/{tenant}/", "streams": 100}


async def post_all(url: str, bodies: Iterable[Body], workers: int) -> None:
    remaining = iter(bodies)

    async def work() -> None:
        for body in remaining:
            await http.post(url, json=body, headers={"content-type": "application/json"})

    async with load.session() as http:
        await asyncio.gather(*(work() for _ in range(workers)))


async def label_tenants(node: Server, count: int) -> None:
    """Labels /t/0/, /t/1/ and so on."""
    await post_all(f"{node.admin}/admin/labels", map(signup, range(count)), 64)


async def settled_memory(node: Server) -> int:
    await asyncio.sleep(5)
    return node.memory("RssAnon")


async def memory(settings: Settings) -> AsyncIterator[Row]:
    """What the labels add to a node. Until it restarts, that includes what the signups have left in its caches."""
    prefixes = settings.tenants or PREFIXES
    with Testbed() as testbed:
        [node] = await testbed.cluster(settings.binary, 1)
        empty = await settled_memory(node)

        await label_tenants(node, prefixes)
        running = await settled_memory(node) - empty

        await node.stop()
        node.start()
        await node.ready()
        restarted = await settled_memory(node) - empty
        yield {"prefixes": prefixes, "running_mib": running / MIB, "restarted_mib": restarted / MIB}


async def signups(settings: Settings) -> AsyncIterator[Row]:
    """The CPU time of three nodes for a signup and for setting a quota, which take turns."""
    prefixes = settings.tenants or PREFIXES
    with Testbed() as testbed:
        nodes = await testbed.cluster(settings.binary, 3)
        await label_tenants(nodes[0], prefixes)

        async def cpu_us(path: str, body: Callable[[int], Body], first: int) -> float:
            before = sum(node.cpu_seconds() for node in nodes)
            await post_all(nodes[0].admin + path, map(body, range(first, first + ROUND)), WORKERS)
            return (sum(node.cpu_seconds() for node in nodes) - before) * 1e6 / ROUND

        signup_us, quota_us = [], []
        for number in range(settings.repetitions(5)):
            signup_us.append(await cpu_us("/admin/labels", signup, prefixes + number * ROUND))
            quota_us.append(await cpu_us("/admin/quotas", quota, number * ROUND))

        row = {"prefixes": prefixes, "signup_us": median(signup_us), "quota_us": median(quota_us)}
        yield row | {"ratio": row["signup_us"] / row["quota_us"]}
