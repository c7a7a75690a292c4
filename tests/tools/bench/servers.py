"""Starts servers, by default on loopback, and removes them and their data afterwards."""

import asyncio
import itertools
import os
import secrets
import socket
import subprocess
import tempfile
import time
from collections.abc import Sequence
from contextlib import ExitStack, suppress
from pathlib import Path

import aiohttp
from settings import HERE, RESULTS, TARGET
from testkit.processes import LOOPBACK, Child, serve_command

# Below the ephemeral range, so a restarted node finds its ports free.
PORTS = itertools.count(21000)


def free_port() -> int:
    while True:
        port = next(PORTS)
        with socket.socket() as probe, suppress(OSError):
            probe.bind(("127.0.0.1", port))
            return port


def cpu_seconds(pid: int) -> float:
    # The id that clock_getcpuclockid(3) returns. /proc only counts in steps of 10 ms.
    return time.clock_gettime(~pid << 3 | 2)


class Server(Child):
    """A child process that serves HTTP at `url` and its status at `admin`."""

    def __init__(
        self, command: list[str], env: dict[str, str], log: Path, host: str, port: int, admin: int
    ) -> None:
        # Real cloud credentials and node settings must not reach a benchmark.
        ignored = ("AWS_", "MINIO_", "HEADWATER_")
        inherited = {k: v for k, v in os.environ.items() if not k.startswith(ignored)}
        super().__init__(command, inherited | {"NO_PROXY": f"{LOOPBACK},10.0.0.0/8"} | env, log)

        has_tls = any(argument.startswith("--tls-cert") for argument in command)
        base = f"{'https' if has_tls else 'http'}://{host}"
        self.url, self.admin = f"{base}:{port}", f"{base}:{admin}"

    async def stop(self) -> None:
        """Shuts down gracefully."""
        self.process.terminate()
        await asyncio.to_thread(self.process.wait, 60)

    async def ready(self, path: str = "/ready") -> None:
        deadline = time.monotonic() + 60
        async with aiohttp.ClientSession() as http:
            while self.process.poll() is None and time.monotonic() < deadline:
                with suppress(aiohttp.ClientError):
                    async with http.get(self.admin + path, ssl=False) as response:
                        if response.status < 500:
                            return
                await asyncio.sleep(0.02)
        raise RuntimeError(f"{self.command[0]} did not become ready: see {self.log}")

    async def metric(self, name: str) -> float:
        async with aiohttp.ClientSession() as http:
            text = await (await http.get(f"{self.admin}/metrics")).text()
        return float(text.partition(f"\n{name} ")[2].split()[0])

    async def set_open_on_create(self, is_set: bool) -> None:
        async with aiohttp.ClientSession(raise_for_status=True) as http:
            defaults = {"prefix": "/", "open_on_create": is_set}
            await http.post(f"{self.admin}/admin/defaults", json=defaults)

    def cpu_seconds(self) -> float:
        return cpu_seconds(self.process.pid)

    def written_bytes(self) -> int:
        """What the process has sent to the disk."""
        return int(Path(f"/proc/{self.process.pid}/io").read_text().partition("\nwrite_bytes:")[2].split()[0])

    def memory(self, field: str = "VmRSS") -> int:
        status = Path(f"/proc/{self.process.pid}/status").read_text()
        return int(status.partition(f"{field}:")[2].split()[0]) * 1024


class Testbed(ExitStack):
    """A temporary directory and the servers that use it. Logs are kept, and printed on an exception."""

    def __init__(self, store_host: str = LOOPBACK, logs: Path = RESULTS) -> None:
        super().__init__()
        self.store_host, self.logs = store_host, logs
        # Writeback from the previous run would slow this one.
        os.sync()
        self.path = Path(self.enter_context(tempfile.TemporaryDirectory(dir=RESULTS)))
        (self.path / "secret").write_text(secrets.token_hex())
        (self.path / "store").mkdir()
        self.store = (self.path / "store").as_uri()
        self.env: dict[str, str] = {}

    def spawn(
        self, name: str, command: list[str], port: int, admin: int = 0, host: str = LOOPBACK
    ) -> Server:
        log = self.logs / f"{name}.log"
        log.unlink(missing_ok=True)
        return self.enter_context(Server(command, self.env, log, host, port, admin or port))

    def delay_flushes(self, milliseconds: int) -> None:
        """Slows the disk of the servers that are started from now on."""
        library = self.path / "flush_delay.so"
        delay = f"-DFLUSH_DELAY_NS={milliseconds * 1_000_000}"
        source = HERE / "flush_delay.c"
        subprocess.run(["cc", "-O2", "-shared", "-fPIC", delay, "-o", library, source], check=True)
        self.env["LD_PRELOAD"] = str(library)

    async def electric(self) -> Server:
        port = free_port()
        program = str(TARGET / "tools/peer/bin/durable-streams-server")
        command = [program, "--port", str(port), "--data-dir", str(self.path / "data")]
        server = self.spawn("electric", command, port)
        await server.ready()
        return server

    def serve(self, binary: Path, number: int) -> list[str]:
        """A node's command, without its addresses."""
        return serve_command(binary, number, self.path / str(number), self.store, self.path / "secret")

    def node(self, binary: Path, number: int, *flags: str) -> Server:
        """Starts a node on loopback, without waiting for it."""
        ports = {listener: free_port() for listener in ("listen", "admin", "peer")}
        addresses = [f"--{listener}={LOOPBACK}:{port}" for listener, port in ports.items()]
        command = [*self.serve(binary, number), *addresses, *flags]
        return self.spawn(f"node{number}", command, ports["listen"], ports["admin"])

    def join(self, binary: Path, number: int, member: Server, *flags: str) -> Server:
        """Adds a node to the cluster of `member`, without waiting for it."""
        peer = next(flag for flag in member.command if flag.startswith("--peer="))
        return self.node(binary, number, peer.replace("--peer=", "--join="), *flags)

    async def cluster(
        self, binary: Path, size: int, *flags: str, joining: Sequence[str] = ()
    ) -> list[Server]:
        """Starts nodes. All but the first also get the flags in `joining`."""
        nodes = [self.node(binary, 1, *flags)]
        await nodes[0].ready()
        for number in range(2, size + 1):
            nodes.append(self.join(binary, number, nodes[0], *joining, *flags))
            await nodes[-1].ready()
        return nodes
