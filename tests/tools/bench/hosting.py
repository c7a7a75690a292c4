"""A simulated container platform: one routed port, readiness probes and restarts."""

import asyncio
import itertools
import random
import secrets
import shutil
import time
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from datetime import UTC, datetime
from pathlib import Path

import aiohttp
from aiohttp import web
from bucket import Bucket
from clients import FAILURES
from cluster import until
from network import Network, address
from servers import Server, free_port
from testkit.processes import LOOPBACK

PORT = 8080
PROBE_SECONDS = 1
OVERLAP_SECONDS = 15
KILL_AFTER_SECONDS = 10
# The router's own client and server set these.
HOP_HEADERS = {"connection", "content-length", "content-encoding", "transfer-encoding"}


class Container:
    """`headwater serve` with a network namespace, a host name and an empty disk."""

    def __init__(self, service: "Service", host: int) -> None:
        self.service, self.host = service, host
        self.name = f"container{len(service.containers) + 1}"
        self.data = service.bucket.path / self.name
        self.is_ready = False
        # The node finds its peer address from the host name, and an address resolves to itself.
        with_name = "unshare", "--uts", "sh", "-ec", f'hostname {address(host)}; exec "$@"', "sh"
        command = service.network.on(host, *with_name, str(service.binary), "serve")
        variables = service.variables | {"HEADWATER_DATA": str(self.data)}
        log = service.bucket.logs / f"{self.name}.log"
        self.server = Server(command, variables, log, address(host), PORT, PORT)
        service.bucket.callback(self.server.kill)
        self.note("started")
        self.supervisor = asyncio.create_task(self.supervise())

    def note(self, event: str) -> None:
        self.service.note(f"{self.name} {event}")

    async def probe(self) -> bool:
        timeout = aiohttp.ClientTimeout(total=PROBE_SECONDS)
        with suppress(*FAILURES):
            url = f"{self.server.url}/__ds/ready"
            async with self.service.http.get(url, timeout=timeout) as response:
                return response.status == 200
        return False

    async def supervise(self) -> None:
        # Probes are not synchronized with the start.
        await asyncio.sleep(random.uniform(0, PROBE_SECONDS))
        while True:
            next_probe = time.monotonic() + PROBE_SECONDS
            if (code := self.server.process.poll()) is not None:
                self.note(f"exited with {code}, and is restarted")
                self.service.restarts += 1
                shutil.rmtree(self.data, ignore_errors=True)
                self.server.start()
            if await self.probe() != self.is_ready:
                self.is_ready = not self.is_ready
                self.service.readiness_changes += 1
                self.note("is ready" if self.is_ready else "is not ready")
            await asyncio.sleep(next_probe - time.monotonic())

    def withdraw(self) -> None:
        """Ends the probes, the restarts and the traffic."""
        self.supervisor.cancel()
        self.is_ready = False

    def kill(self) -> None:
        self.withdraw()
        self.server.process.kill()
        self.note("was killed")

    async def stop(self) -> None:
        self.withdraw()
        self.note("gets SIGTERM")
        process = self.server.process
        start = time.monotonic()
        process.terminate()
        while process.poll() is None:
            if time.monotonic() - start > KILL_AFTER_SECONDS:
                process.kill()
            await asyncio.sleep(0.01)
        self.note(f"exited with {process.returncode}")
        self.service.stops.append((time.monotonic() - start, process.returncode))


class Service:
    """The containers of one `--single` node, each on the next of `hosts`."""

    def __init__(
        self, binary: Path, network: Network, bucket: Bucket, hosts: list[int], has_secret: bool
    ) -> None:
        self.binary, self.network, self.bucket, self.hosts = binary, network, bucket, hosts
        self.port = free_port()
        self.url = f"http://{LOOPBACK}:{self.port}"
        self.token = secrets.token_hex()
        self.variables = {
            name: value for name, value in bucket.env.items() if name.startswith("AWS_")
        }
        self.variables |= {
            "PORT": str(PORT),
            "HEADWATER_SINGLE": "true",
            "HEADWATER_STORE": bucket.store,
            "HEADWATER_APP_TOKEN": self.token,
        }
        if has_secret:
            self.variables["HEADWATER_CLUSTER_SECRET"] = secrets.token_hex()
        self.containers: list[Container] = []
        self.turns = itertools.count()
        self.restarts = 0
        self.readiness_changes = 0
        # The seconds from each SIGTERM to the exit, and the exit code.
        self.stops: list[tuple[float, int]] = []
        self.events: list[str] = []
        self.last_outcome = ""

    def note(self, event: str) -> None:
        self.events.append(f"{datetime.now(UTC):%Y-%m-%dT%H:%M:%S.%fZ} -- {event}")

    def note_outcome(self, outcome: str) -> None:
        if outcome != self.last_outcome:
            self.last_outcome = outcome
            self.note(f"the producer got {outcome}")

    @asynccontextmanager
    async def running(self) -> AsyncIterator[None]:
        """Routes requests during the block. Then stops all containers, and writes the timeline."""
        router = web.ServerRunner(web.Server(self.route), shutdown_timeout=1)
        await router.setup()
        await web.TCPSite(router, LOOPBACK, self.port).start()
        try:
            async with aiohttp.ClientSession() as self.http:
                try:
                    yield
                finally:
                    await self.stop_all()
        finally:
            await router.cleanup()
            timeline = "\n".join(sorted(self.events + self.log_lines()))
            (self.bucket.logs / "timeline.log").write_text(timeline + "\n")

    async def route(self, request: web.BaseRequest) -> web.Response:
        ready = [container for container in self.containers if container.is_ready]
        if not ready:
            return web.Response(status=503, text="no container is ready")
        container = ready[next(self.turns) % len(ready)]
        try:
            async with self.http.request(
                request.method,
                container.server.url + request.raw_path,
                headers=request.headers,
                data=await request.read(),
                allow_redirects=False,
            ) as response:
                headers = {k: v for k, v in response.headers.items() if k.lower() not in HOP_HEADERS}
                body = await response.read()
                return web.Response(status=response.status, headers=headers, body=body)
        except FAILURES:
            return web.Response(status=502, text=f"{container.name} did not respond")

    async def start(self) -> Container:
        """Starts another container, and waits until it is ready."""
        container = Container(self, self.hosts[len(self.containers)])
        self.containers.append(container)
        await until(f"{container.name} to become ready", lambda: container.is_ready)
        return container

    async def deploy(self) -> None:
        old = self.containers[-1]
        await self.start()
        await asyncio.sleep(OVERLAP_SECONDS)
        await old.stop()

    async def stop_all(self) -> None:
        """Stops a standby first, so that it does not take over."""
        for container in sorted(self.containers, key=lambda container: container.is_ready):
            if not container.supervisor.done():
                await container.stop()

    def log_lines(self) -> list[str]:
        """The lines of all containers, each with its container's name at the end."""
        return [
            f"{line} [{container.name}]"
            for container in self.containers
            for line in container.server.log.read_text().splitlines()
        ]
