"""A light load on every node of a private cluster, and a record of the cluster's responses."""

import asyncio
import math
import time
from collections.abc import AsyncIterator, Coroutine
from contextlib import asynccontextmanager, suppress

import aiohttp
from clients import FAILURES, Reader, Writer
from cluster import Cluster, until
from network import NODES


class Workload:
    """Sends requests through the `healthy` nodes. Results count from `start`."""

    def __init__(self, cluster: Cluster, healthy: list[int], interval: float) -> None:
        self.cluster, self.healthy, self.interval = cluster, healthy, interval
        self.urls = [cluster.nodes[node].url for node in healthy]
        self.tasks: list[asyncio.Task[None]] = []
        self.start = time.monotonic()
        # By the first owner of their stream.
        self.writers: dict[int, list[Writer]] = {node: [] for node in NODES}
        self.readers: dict[int, list[Reader]] = {}
        self.not_ready: dict[int, list[float]] = {node: [] for node in NODES}
        # When each create that has not succeeded was sent.
        self.missing_creates: dict[str, float] = {}
        # Pairs of node and epoch.
        self.evicted: set[tuple[int, int]] = set()
        self.set_aside: set[int] = set()
        self.empty_since: dict[int, float] = {}

    def spawn(self, work: Coroutine[None, None, None]) -> asyncio.Task[None]:
        self.tasks.append(asyncio.create_task(work))
        return self.tasks[-1]

    def all_writers(self) -> list[Writer]:
        return [writer for own in self.writers.values() for writer in own]

    async def owner(self, writer: Writer) -> int | None:
        page = await self.cluster.admin(self.healthy[0], f"streams?prefix={writer.path}&limit=1")
        return next((stream["owner"] for stream in page["streams"]), None)

    async def add_writers(self) -> None:
        """Gives each node one stream with redirected appends and one with forwarded appends."""
        for number in range(30):
            writer = Writer(self.cluster.http, self.urls, f"/w{number:02}")
            await writer.create()
            if (owner := await self.owner(writer)) and len(own := self.writers[owner]) < 2:
                own.append(Writer(self.cluster.http, self.urls, writer.path, bool(own)))
                self.spawn(own[-1].run(self.interval))
            if len(self.all_writers()) == 2 * len(NODES):
                return await self.served()
        raise RuntimeError("a node gets no streams")

    async def add_readers(self) -> None:
        """Follows a stream of every owner on every node."""
        for node, server in self.cluster.nodes.items():
            self.readers[node] = [Reader(server.url, own[0]) for own in self.writers.values()]
            self.spawn(self.watch_ready(node))
        readers = [reader for own in self.readers.values() for reader in own]
        for reader in readers:
            self.spawn(reader.run())
        await until("live reads", lambda: all(reader.received for reader in readers))

    async def create_streams(self, seconds: int) -> None:
        """Creates three streams per second, and waits for the last response."""

        async def create(number: int) -> None:
            await asyncio.sleep(number / 3)
            url, path = self.urls[number % len(self.urls)], f"/new{number}"
            self.missing_creates[path] = time.monotonic()
            with suppress(*FAILURES):
                await Writer(self.cluster.http, [url], path, is_forwarded=True).create()
                del self.missing_creates[path]

        await asyncio.gather(*map(create, range(3 * seconds + 1)))

    async def watch_ready(self, node: int) -> None:
        while True:
            with suppress(*FAILURES):
                try:
                    url = f"{self.cluster.nodes[node].admin}/ready"
                    await (await self.cluster.http.get(url)).read()
                except aiohttp.ClientResponseError:
                    self.not_ready[node].append(time.monotonic())
            await asyncio.sleep(0.1)

    async def watch_nodes(self) -> None:
        sessions: set[tuple[int, int]] = set()
        while True:
            nodes = await self.cluster.admin(self.healthy[0], "nodes")
            live = {(n["id"], n["epoch"]) for n in nodes if n["state"] != "evicted"}
            sessions |= {(n["id"], n["epoch"]) for n in nodes}
            self.evicted = sessions - live
            self.set_aside |= {n["id"] for n in nodes if n.get("set_aside")}
            # The idle streams of an evicted node are reassigned by their next request.
            empty = (n["id"] for n in nodes if not n["assigned"] or n["state"] == "evicted")
            self.empty_since = {n: self.empty_since.get(n, time.monotonic()) for n in empty}
            await asyncio.sleep(0.25)

    async def served(self) -> None:
        """Waits until every stream has acknowledged an append that was sent after this call."""
        now = time.monotonic()
        await until("appends", lambda: all(w.served > now for w in self.all_writers()))

    def begin(self) -> None:
        self.start = time.monotonic()

    def blamed(self) -> set[int]:
        return self.set_aside | {node for node, _ in self.evicted}

    def pause(self, *owners: int) -> float:
        return max(w.pause(self.start) for node in owners for w in self.writers[node])

    def lag(self, *nodes: int) -> float:
        return max(r.lag(self.start) for node in nodes for r in self.readers[node])

    def moved_after(self, node: int) -> float:
        """Seconds until the node had lost its streams for good."""
        return self.empty_since.get(node, math.inf) - self.start


@asynccontextmanager
async def workload(
    cluster: Cluster, healthy: list[int], interval: float = 0.1
) -> AsyncIterator[Workload]:
    """Afterwards, heals the network and checks that no acknowledged append is lost."""
    work = Workload(cluster, healthy, interval)
    try:
        work.spawn(work.watch_nodes())
        await work.add_writers()
        yield work
    finally:
        for task in work.tasks:
            task.cancel()
        outcomes = await asyncio.gather(*work.tasks, return_exceptions=True)
    if errors := [outcome for outcome in outcomes if isinstance(outcome, Exception)]:
        raise ExceptionGroup("the workload failed", errors)
    await cluster.network.heal()
    await asyncio.gather(*(writer.verify() for writer in work.all_writers()))
