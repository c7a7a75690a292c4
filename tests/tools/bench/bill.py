"""What the requests of three nodes cost on a bucket, under the default policy and under `pack`."""

import asyncio
import subprocess
import time
from collections import Counter
from collections.abc import AsyncIterator
from contextlib import ExitStack
from dataclasses import dataclass
from statistics import median
from typing import Any

import load
from bucket import Bucket
from chats import streaming_chats
from clients import Writer
from cluster import until
from lifetime import write
from s3 import monthly_cost
from servers import Server
from settings import RESULTS, LabelledRow, Row, Settings

CHATS_PER_SECOND = 5
# A fifth of the default rate: three nodes, the store and the load share two cores.
PACK_LIMITS = "max-appends = 1000"
REGIONAL_RULES = """
place = [{ prefix = "/eu/", require = { region = "eu" }, choose = "pack" }, { prefix = "/", choose = "pack" }]
route = [{ prefix = "/audit/", operations = ["delete"], action = "reject" }]
"""
REGIONS = ["us", "eu", "eu"]
# Each chat waits for the bucket three times, so fewer would leave the nodes idle.
FULL_LOAD_CONNECTIONS = 512
FAILOVER_WRITERS = 12


@dataclass
class Deployment:
    """Nodes with a bucket of their own."""

    bucket: Bucket
    nodes: list[Server]

    async def command(self, *arguments: object) -> None:
        node = self.nodes[0]
        command = [node.command[0], *map(str, arguments), f"--admin={node.admin}"]
        result = await asyncio.to_thread(subprocess.run, command, capture_output=True, text=True)
        if result.returncode:
            raise RuntimeError(f"{' '.join(command)} failed: {result.stderr}")

    async def deploy(self, policy: str, config: str) -> None:
        file = self.bucket.path / "policy.toml"
        file.write_text(config)
        await self.command("policy", "deploy", policy, "--config", file)

    async def admin(self, path: str) -> Any:
        async with load.session() as http:
            return await (await http.get(f"{self.nodes[0].admin}/admin/{path}")).json()

    async def opens(self) -> list[float]:
        return [await node.metric("headwater_stream_opens_total") for node in self.nodes]


async def start(stack: ExitStack, settings: Settings, name: str, size: int) -> Deployment:
    logs = RESULTS / "cluster-bill" / name
    logs.mkdir(parents=True, exist_ok=True)
    bucket = stack.enter_context(Bucket(logs=logs))
    await bucket.start()
    deployment = Deployment(bucket, await bucket.cluster(settings.binary, size))

    async with asyncio.timeout(60):
        while len((await deployment.admin("cluster"))["voters"]) < size:
            await asyncio.sleep(0.2)
    return deployment


async def request_rates(deployment: Deployment, delay: int, seconds: int) -> Row:
    """Requests to the bucket per second, once the chats have run for `delay`."""
    urls = [node.url + prefix for node in deployment.nodes for prefix in ("", "/eu")]
    async with asyncio.TaskGroup() as tasks:
        tasks.create_task(streaming_chats(urls, CHATS_PER_SECOND, delay + seconds))
        await asyncio.sleep(delay)
        await deployment.bucket.requests()
        start_time = time.monotonic()
        await asyncio.sleep(seconds)
        requests = await deployment.bucket.requests()
        elapsed = time.monotonic() - start_time
    return {kind: count / elapsed for kind, count in requests.items()}


async def costs(
    deployments: dict[str, Deployment], delay: int, seconds: int, limit: float
) -> dict[str, float | str]:
    """The load is light, so all deployments are measured at the same time."""
    results = await asyncio.gather(*(request_rates(it, delay, seconds) for it in deployments.values()))
    rates = dict(zip(deployments, results, strict=True))
    one_node = monthly_cost(rates["one_node"])

    row: dict[str, float | str] = {}
    for name in deployments:
        row[f"{name}_dollars"] = monthly_cost(rates[name])
        if name != "one_node":
            row[f"{name}_ratio"] = monthly_cost(rates[name]) / one_node
    for kind in "PUT_wal", "PUT_meta":
        row[f"pack_{kind}"] = rates["pack"][kind]
    row["limits"] = "met" if monthly_cost(rates["pack"]) <= limit * one_node else "missed"
    return row


async def full_load(deployments: dict[str, Deployment], settings: Settings) -> LabelledRow:
    """The deployments take turns. Fails unless `pack` needs all nodes."""
    rates: dict[str, list[float]] = {name: [] for name in deployments}
    refusals = 0.0
    opens_before = await deployments["pack"].opens()
    for _ in range(settings.repetitions(3)):
        for name, deployment in deployments.items():
            chats = settings.streams or 10_000
            row = await write(deployment.nodes, "closed", chats, connections=FULL_LOAD_CONNECTIONS)
            rates[name].append(row["rate"])
            refusals += row["refusals"]

    opens_after = await deployments["pack"].opens()
    opens = [after - before for before, after in zip(opens_before, opens_after, strict=True)]
    smallest_share = min(opens) / sum(opens)
    if smallest_share < 0.1:
        raise RuntimeError(f"the load did not need all nodes, which opened {opens} streams")

    ratio = median(rates["pack"]) / median(rates["default"])
    return {
        "case": "full-load",
        "default_rate": median(rates["default"]),
        "pack_rate": median(rates["pack"]),
        "ratio": ratio,
        "smallest_share": smallest_share,
        "refusals": refusals,
        "limits": "met" if ratio >= 0.9 else "missed",
    }


async def kill_busiest(deployment: Deployment) -> Row:
    """Kills the owner of most of a few busy streams, and starts it again after the failover."""
    paths = [f"/writers/{number}" for number in range(FAILOVER_WRITERS)]
    async with load.session() as http, asyncio.TaskGroup() as tasks:
        for path in paths:
            await Writer(http, [deployment.nodes[0].url], path).create()
        streams = (await deployment.admin("streams?prefix=/writers/"))["streams"]
        [(owner, owned)] = Counter(stream["owner"] for stream in streams).most_common(1)
        leader = (await deployment.admin("cluster"))["leader"]
        victim = deployment.nodes[owner - 1]

        urls = [node.url for node in deployment.nodes if node is not victim]
        writers = [Writer(http, urls, path) for path in paths]
        running = [tasks.create_task(writer.run(0.05)) for writer in writers]
        await asyncio.sleep(5)

        victim.kill()
        killed = time.monotonic()
        await until("appends", lambda: all(writer.served > killed for writer in writers))
        # Recovery may still disturb the streams.
        await asyncio.sleep(1)
        pause = max(writer.pause(killed) for writer in writers)

        for task in running:
            task.cancel()
        for writer in writers:
            await writer.verify()

    victim.start()
    await victim.ready()
    return {"pause_s": pause, "owned_share": owned / len(paths), "leader": int(owner == leader)}


async def three_nodes(settings: Settings) -> AsyncIterator[LabelledRow]:
    seconds = settings.seconds or 30
    with ExitStack() as stack:
        clusters = {name: await start(stack, settings, name, 3) for name in ("default", "pack")}
        await clusters["pack"].deploy("builtin:pack", PACK_LIMITS)
        compared = {"one_node": await start(stack, settings, "one_node", 1)} | clusters

        yield {"case": "steady"} | await costs(compared, 10, seconds, 1.25)
        yield await full_load(clusters, settings)
        yield {"case": "after-burst"} | await costs(compared, 60, seconds, 1.5)

        for name, cluster in clusters.items():
            yield {"case": "kill", "policy": name, **await kill_busiest(cluster)}
        yield {"case": "after-failover"} | await costs(compared, 10, seconds, 1.25)


async def regions(settings: Settings) -> AsyncIterator[LabelledRow]:
    """Half of the chats must stay in one region, and rules pack all of them."""
    with ExitStack() as stack:
        one_node = await start(stack, settings, "one_node", 1)
        cluster = await start(stack, settings, "rules", 3)
        for node, region in enumerate(REGIONS, 1):
            await cluster.command("label", node, f"region={region}")
        await cluster.deploy("builtin:rules", REGIONAL_RULES)

        rates = await asyncio.gather(*(request_rates(it, 5, settings.seconds or 30) for it in (one_node, cluster)))
        used = {region for region, opens in zip(REGIONS, await cluster.opens(), strict=True) if opens}
        ratio = monthly_cost(rates[1]) / monthly_cost(rates[0])
        yield {"regions": len(used), "ratio": ratio, "limits": "met" if ratio <= 1.25 * len(used) else "missed"}
