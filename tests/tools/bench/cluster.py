"""Three nodes with default settings on a private network."""

import asyncio
import shutil
import tempfile
import time
from collections.abc import AsyncIterator, Callable
from contextlib import ExitStack, asynccontextmanager
from pathlib import Path
from typing import Any, Literal

import aiohttp
import load
from bucket import Bucket
from database import Database
from network import HUB, NODES, Network, address
from servers import Server, Testbed
from settings import RESULTS

CLIENT_PORT, ADMIN_PORT, PEER_PORT = 4437, 4537, 4637
# `database` is a bucket with the WAL in PostgreSQL.
Store = Literal["disk", "s3", "database"]


async def until(what: str, condition: Callable[[], bool], seconds: int = 60) -> None:
    deadline = time.monotonic() + seconds
    while not condition():
        if time.monotonic() > deadline:
            raise RuntimeError(f"timed out waiting for {what}")
        await asyncio.sleep(0.05)


def others(*excluded: int) -> list[int]:
    return [node for node in NODES if node not in excluded]


class Cluster:
    def __init__(
        self, binary: Path, network: Network, testbed: Testbed, http: aiohttp.ClientSession
    ) -> None:
        self.binary, self.network, self.testbed, self.http = binary, network, testbed, http
        self.secret = testbed.path / "secret"
        self.nodes: dict[int, Server] = {}

    @property
    def bucket(self) -> Bucket:
        assert isinstance(self.testbed, Bucket)
        return self.testbed

    async def start(self, flags: list[str]) -> None:
        for node in NODES:
            host = address(node)
            command = self.network.on(
                node,
                *self.testbed.serve(self.binary, node),
                f"--listen={host}:{CLIENT_PORT}",
                f"--admin={host}:{ADMIN_PORT}",
                f"--peer={host}:{PEER_PORT}",
                f"--admin-token-file={self.secret}",
                "--auth=none",
                *([f"--join={address(1)}:{PEER_PORT}"] if node > 1 else []),
                *flags,
            )
            self.nodes[node] = self.testbed.spawn(
                f"node{node}", command, CLIENT_PORT, ADMIN_PORT, host
            )
            await self.nodes[node].ready()
        async with asyncio.timeout(60):
            while not await self.is_settled():
                await asyncio.sleep(0.2)

    async def is_settled(self) -> bool:
        status = await self.admin(1, "cluster")
        # A node gets streams once it has reported its load.
        has_loads = all(node["load"] for node in await self.admin(1, "nodes"))
        return has_loads and len(status["voters"]) == len(NODES)

    async def admin(self, node: int, path: str, method: str = "GET", body: object = None) -> Any:
        url = f"{self.nodes[node].admin}/admin/{path}"
        headers = {
            "authorization": f"Bearer {self.secret.read_text()}",
            "content-type": "application/json",
        }
        return await (await self.http.request(method, url, headers=headers, json=body)).json()

    async def leader(self, asked: int = 1) -> int:
        """0 if there is none."""
        return int((await self.admin(asked, "cluster"))["leader"] or 0)

    async def victim(self, is_leader: bool) -> int:
        leader = await self.leader()
        return leader if is_leader else others(leader)[-1]


@asynccontextmanager
async def private_cluster(binary: Path, store: Store = "disk") -> AsyncIterator[Cluster]:
    """Keeps the logs if the block raises an exception."""
    logs = Path(tempfile.mkdtemp(prefix="logs-", dir=RESULTS))
    try:
        with ExitStack() as stack:
            network = Network(stack)
            kind = Testbed if store == "disk" else Bucket
            testbed, flags = stack.enter_context(kind(address(HUB), logs)), []
            if isinstance(testbed, Bucket):
                await testbed.start()
            if store == "database":
                database = Database(testbed)
                await database.start()
                flags = [f"--wal-store={database.url}"]
            async with load.session() as http:
                cluster = Cluster(binary, network, testbed, http)
                await cluster.start(flags)
                yield cluster
    except Exception as error:
        error.add_note(f"the logs are in {logs}")
        raise
    shutil.rmtree(logs)
