"""What the labels of many prefixes cost a cluster."""

import asyncio
from collections.abc import AsyncIterator, Callable, Iterable
from statistics import median

import load
from servers import Server, Testbed
from settings import MIB, Row, Settings

PREFIXES, FEW_PREFIXES = 100_000, 100
BURST_WORKERS = 64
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
    await post_all(f"{node.admin}/admin/labels", map(signup, range(count)), BURST_WORKERS)


async def settled_memory(node: Server) -> int:
    await asyncio.sleep(5)
    return node.memory("RssAnon")


async def left_by_requests(settings: Settings, count: int) -> int:
    """What as many signups leave in a node's caches and allocator if they only change a few prefixes."""
    with Testbed() as testbed:
        [node] = await testbed.cluster(settings.binary, 1)
        empty = await settled_memory(node)

        changes = (signup(tenant) | {"prefix": f"/t/{tenant % FEW_PREFIXES}/"} for tenant in range(count))
        await post_all(f"{node.admin}/admin/labels", changes, BURST_WORKERS)
        return await settled_memory(node) - empty


async def memory(settings: Settings) -> AsyncIterator[Row]:
    """What the labels add to a node. Until it restarts, that includes what the burst of requests has left."""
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

    control = await left_by_requests(settings, prefixes)
    row: Row = {"prefixes": prefixes, "running_mib": running / MIB, "restarted_mib": restarted / MIB}
    yield row | {"few_prefixes_mib": control / MIB}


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
