"""Faults that leave a node half working, and the limits on the cluster's response."""

import asyncio
import json
import math
import subprocess
import time
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from functools import partial

from cluster import PEER_PORT, Store, others
from network import HUB, NODES, address, links
from workload import Workload

# Each figure has its measured value and its upper limit.
Figures = dict[str, tuple[float, float]]
NO_LIMIT = math.inf


def handover(work: Workload, victim: int, seconds: float) -> Figures:
    """The victim, and no other node, loses its streams in time, and they are served again."""
    return {
        "moved_s": (work.moved_after(victim), seconds),
        "pause_s": (work.pause(victim), seconds),
        "healthy_blamed": (len(work.blamed() - {victim}), 0),
    }


async def firewall(work: Workload, victim: int) -> Figures:
    inbound = [(node, victim) for node in others(victim)]
    await work.cluster.network.drop(inbound, f"tcp dport {PEER_PORT}")
    await work.create_streams(15)
    late = [sent for sent in work.missing_creates.values() if sent >= work.start + 10]
    leader = await work.cluster.leader(work.healthy[0])
    return handover(work, victim, 14) | {
        "no_healthy_leader": (leader not in work.healthy, 0),
        "lag_s": (work.lag(*work.healthy), 6),
        "failed_creates_from_10_s": (len(late), 0),
    }


async def partition(work: Workload, victim: int) -> Figures:
    """Cuts the link between the two suspects, or a single suspect from both peers."""
    suspects = others(*work.healthy)
    far_ends = others(victim, *work.healthy) or work.healthy
    await work.cluster.network.drop(links(victim, *far_ends))
    await work.create_streams(12)
    # The cluster may give up either end of a link.
    loser = min(work.blamed().intersection(suspects), default=victim)
    readers = work.readers[loser]
    return {
        "healthy_blamed": (len(work.blamed() - {loser}), 0),
        "lag_s": (work.lag(*others(loser)), 4),
        "served_or_refused_s": (max(r.lag(work.start, r.refusals) for r in readers), 4),
        "served_or_not_ready_s": (
            max(r.lag(work.start, work.not_ready[loser]) for r in readers),
            4,
        ),
        # Without appends, there would be no lag either.
        "pause_s": (work.pause(*NODES), 10),
    }


async def store_cut(work: Workload, victim: int) -> Figures:
    await work.cluster.network.drop([(victim, HUB)], f"tcp dport {work.cluster.bucket.port}")
    await work.create_streams(12)
    return handover(work, victim, 10)


async def store_slow(work: Workload, victim: int) -> Figures:
    await work.cluster.bucket.throttle(20)
    await work.cluster.bucket.throttle(2000, client=address(victim))
    await work.create_streams(21)
    return handover(work, victim, 20)


async def store_slow_for_all(work: Workload, _: int) -> Figures:
    await work.cluster.bucket.throttle(2000)
    await asyncio.sleep(22)
    moved = [await work.owner(w) != node for node in NODES for w in work.writers[node]]
    await work.cluster.bucket.throttle(0)
    return {"healthy_blamed": (len(work.blamed()), 0), "moved_streams": (sum(moved), 0)}


async def flapping(work: Workload, victim: int, to_store: bool) -> Figures:
    """New streams would go to a node that returned too early, and so raise `moved_s`."""
    network, suspects = work.cluster.network, others(*work.healthy)
    work.spawn(work.create_streams(42))
    for _ in range(7):
        if to_store:
            await network.drop([(victim, HUB)], f"tcp dport {work.cluster.bucket.port}")
        else:
            await network.drop(links(*suspects))
        await asyncio.sleep(3)
        await network.heal()
        await asyncio.sleep(3)
    return handover(work, min(suspects, key=work.moved_after), 20)


async def diagnosis(work: Workload, code: str) -> Figures:
    """Waits until `doctor`, on the third node, reports the problem for an end of the link."""
    cluster, ends, seconds = work.cluster, others(*work.healthy), math.inf
    node = cluster.nodes[work.healthy[0]]
    command = [str(cluster.binary), "doctor", "--json", f"--admin={node.admin}"]
    command.append(f"--token-file={cluster.secret}")
    while seconds == math.inf and time.monotonic() < work.start + 60:
        await asyncio.sleep(2)
        doctor = await asyncio.create_subprocess_exec(
            *command, env=node.env, stdout=subprocess.PIPE
        )
        problems = json.loads((await doctor.communicate())[0])
        if any(problem["code"] == code and problem["node"] in ends for problem in problems):
            seconds = time.monotonic() - work.start
    return {"named_s": (seconds, 60), "blamed": (len(work.blamed()), NO_LIMIT)}


async def link_slow(work: Workload, _: int) -> Figures:
    work.cluster.network.delay(links(*others(*work.healthy))[:1], 0.3)
    return await diagnosis(work, "link_slow")


async def link_lossy(work: Workload, _: int) -> Figures:
    await work.cluster.network.lose(links(*others(*work.healthy))[:1], 10)
    return await diagnosis(work, "link_lossy")


LEADER, FOLLOWER, OTHER_FOLLOWER = range(3)


@dataclass(frozen=True)
class Fault:
    """`suspects` are the roles of the nodes that it affects. The first is the victim."""

    run: Callable[[Workload, int], Awaitable[Figures]]
    suspects: list[int]
    store: Store = "disk"


FAULTS = {
    "firewall-leader": Fault(firewall, [LEADER]),
    "firewall-follower": Fault(firewall, [FOLLOWER]),
    "cut-leader-follower": Fault(partition, [FOLLOWER, LEADER]),
    "cut-followers": Fault(partition, [FOLLOWER, OTHER_FOLLOWER]),
    "isolate-leader": Fault(partition, [LEADER]),
    "isolate-follower": Fault(partition, [FOLLOWER]),
    "store-cut-leader": Fault(store_cut, [LEADER], "s3"),
    "store-cut-follower": Fault(store_cut, [FOLLOWER], "s3"),
    "store-slow": Fault(store_slow, [FOLLOWER], "s3"),
    "store-slow-for-all": Fault(store_slow_for_all, [FOLLOWER], "s3"),
    "flap-peer": Fault(partial(flapping, to_store=False), [FOLLOWER, LEADER]),
    "flap-store": Fault(partial(flapping, to_store=True), [FOLLOWER], "s3"),
    "link-slow": Fault(link_slow, [FOLLOWER, OTHER_FOLLOWER]),
    "link-lossy": Fault(link_lossy, [FOLLOWER, OTHER_FOLLOWER]),
}
