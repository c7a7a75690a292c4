"""The nodes of one case, and their memory."""

import secrets
import ssl
import threading
from collections.abc import AsyncIterator
from contextlib import ExitStack, asynccontextmanager, closing, suppress
from dataclasses import dataclass
from pathlib import Path

from caller import Caller
from security import create_certificates
from servers import Server, Testbed
from settings import MIB

LIMIT = 256 * MIB
# Protects the machine from a node that leaks.
KILLED_ABOVE = 1536 * MIB
SAMPLE_INTERVAL = 0.05
ADMIN_TOKEN = secrets.token_hex()
AS_ADMIN = ("authorization", f"Bearer {ADMIN_TOKEN}")


def port_of(url: str) -> int:
    return int(url.rpartition(":")[2])


@dataclass(frozen=True)
class Setup:
    forwarders: int
    limit: int
    has_tls: bool
    flags: tuple[str, ...]


class Node:
    def __init__(self, role: str, server: Server, patience: int, tls: ssl.SSLContext | None) -> None:
        self.role, self.server, self.patience, self.tls = role, server, patience, tls
        self.port = port_of(server.url)
        # Resident bytes: the most so far, the part of them that maps files, and those that are anonymous now.
        self.peak = self.file_backed = self.anonymous = 0
        self.was_killed = False

    def sample(self) -> None:
        # A process that has exited has no such fields.
        with suppress(OSError, IndexError):
            self.peak = max(self.peak, self.server.memory("VmHWM"))
            self.file_backed = max(self.file_backed, self.server.memory("RssFile"))
            self.anonymous = self.server.memory("RssAnon")

        if self.peak > KILLED_ABOVE and not self.was_killed:
            self.was_killed = True
            self.server.process.kill()

    def metric(self, name: str) -> float:
        with closing(Caller(port_of(self.server.admin), threading.Event(), self.patience, self.tls)) as caller:
            text = caller.call("GET", "/metrics", dict([AS_ADMIN])).body.decode()
        return float(text.partition(f"\n{name} ")[2].split()[0])


class Nodes:
    """Clients connect to `entry`. If there are several nodes, the first one owns all streams."""

    def __init__(self, servers: list[Server], stack: ExitStack, patience: int, tls: ssl.SSLContext | None) -> None:
        roles = ["node"] if len(servers) == 1 else ["owner", *["forwarder"] * (len(servers) - 1)]
        self.all = [Node(role, server, patience, tls) for role, server in zip(roles, servers, strict=True)]
        self.entry = self.all[-1]
        self.stack, self.patience, self.tls = stack, patience, tls
        self.is_over = threading.Event()

    def caller(self, node: Node | None = None) -> Caller:
        port = (node or self.entry).port
        return self.stack.enter_context(closing(Caller(port, self.is_over, self.patience, self.tls)))

    def watch(self) -> None:
        """Runs on a thread, because a busy event loop would notice a leak too late."""
        while not self.is_over.wait(SAMPLE_INTERVAL):
            for node in self.all:
                node.sample()


@asynccontextmanager
async def running_nodes(binary: Path, setup: Setup, logs: Path, patience: int) -> AsyncIterator[Nodes]:
    with Testbed(logs=logs) as testbed:
        token_file = testbed.path / "admin-token"
        token_file.write_text(ADMIN_TOKEN)
        flags = [
            f"--memory-limit={setup.limit // MIB}MiB",
            "--routing=forward",
            "--allow-listing",
            "--public-admin",
            f"--admin-token-file={token_file}",
            *setup.flags,
        ]
        tls = None
        if setup.has_tls:
            flags += await create_certificates(testbed.path)
            tls = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
            tls.load_verify_locations(testbed.path / "ca")
        servers = await testbed.cluster(binary, 1 + setup.forwarders, *flags, joining=["--slots=0"])

        nodes = Nodes(servers, testbed, patience, tls)
        watcher = threading.Thread(target=nodes.watch)
        watcher.start()
        try:
            yield nodes
        finally:
            nodes.is_over.set()
            watcher.join()
            for node in nodes.all:
                node.sample()
