"""Runs one case, with the checks that all cases share."""

import asyncio
import time
from abc import ABC, abstractmethod
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from pathlib import Path

from background import background
from behaviours import Tally
from neighbour import Neighbour
from nodes import KILLED_ABOVE, LIMIT, Node, Nodes, Setup, running_nodes
from payloads import BINARY, payload
from settings import MIB
from testkit.producer import Producer
from testkit.waiting import Failure

# Thousands of stalled sockets with the default buffers would use up the machine's memory for TCP.
SMALL_SOCKET_BUFFER = 32 << 10
# Any other means that the requests are wrong and test nothing, or that the node is.
EXPECTED_STATUSES = {200, 201, 204, 408, 429, 502, 503}

SHORTEST_LOAD, LONGEST_GROWTH = 4, 12
NEIGHBOUR_ROUNDS = 3
# What a node may keep: its caches of blocks, tails and metadata (40 MiB), and new streams.
RETAINED = 64 * MIB
RETURN_TIME = 30

Hold = Callable[[], Awaitable[None]]


class Load(ABC):
    """The part of a case that differs from the others."""

    is_forwarded = False
    # How many nodes forward, if any do.
    forwarders = 1
    limit = LIMIT
    has_tls = False
    flags: tuple[str, ...] = ()
    # `None` keeps the kernel's defaults.
    socket_buffer: int | None = SMALL_SOCKET_BUFFER

    def __init__(self) -> None:
        self.tally = Tally()
        self.notes: list[str] = []
        self.failures: list[str] = []

    def executable(self, binary: Path, directory: Path) -> Path:
        """The program that starts a node. Any files that it needs go into `directory`."""
        return binary

    @abstractmethod
    async def prepare(self, nodes: Nodes) -> None:
        """Creates what the load needs."""

    @abstractmethod
    async def run(self, nodes: Nodes, hold: Hold) -> None:
        """Starts the clients, awaits `hold` at the full load, and disconnects them."""


@dataclass(frozen=True)
class Options:
    binary: Path
    # Whether the peak excludes the resident part of the executable.
    discounts_executable: bool
    # Seconds for a well-behaved request with its retries.
    patience: int

    @property
    def case_time(self) -> int:
        return 12 * self.patience


def mebibytes(size: int) -> str:
    return f"{size / MIB:,.0f}"


def causes(error: BaseException) -> list[BaseException]:
    if isinstance(error, BaseExceptionGroup):
        return [cause for inner in error.exceptions for cause in causes(inner)]
    return [error]


class Trial:
    def __init__(self, load: Load, options: Options, nodes: Nodes) -> None:
        self.load, self.options, self.nodes = load, options, nodes
        self.neighbour: Neighbour | None = None
        self.before: dict[Node, int] = {}
        self.after: dict[Node, int] = {}

    async def run(self) -> None:
        try:
            async with asyncio.timeout(self.options.case_time), background() as tasks:
                tasks.start(self.watch_for_exit())
                await self.load.prepare(self.nodes)
                await self.overload()
                await self.wait_for_memory()
                await asyncio.to_thread(self.check_recovery)
        except* Failure as failures:
            self.load.failures += map(str, causes(failures))
        except* TimeoutError:
            self.load.failures.append(f"the case did not end within {self.options.case_time} s")

    async def watch_for_exit(self) -> None:
        while True:
            for node in self.nodes.all:
                if node.was_killed:
                    raise Failure(f"the {node.role} exceeded {mebibytes(KILLED_ABOVE)} MiB, and was killed")
                if (code := node.server.process.poll()) is not None:
                    raise Failure(f"the {node.role} exited with {code}")
            await asyncio.sleep(0.1)

    async def overload(self) -> None:
        neighbour = self.neighbour = await asyncio.to_thread(Neighbour, self.nodes.caller(), self.nodes.caller())
        self.before = {node: node.anonymous for node in self.nodes.all}

        running = asyncio.get_running_loop().run_in_executor(None, neighbour.run)
        try:
            await self.load.run(self.nodes, lambda: self.hold(neighbour))
        finally:
            neighbour.should_stop.set()
        await running

        if neighbour.failure:
            self.load.failures.append(f"the neighbour failed: {neighbour.failure}")

    async def hold(self, neighbour: Neighbour) -> None:
        """Lasts while the peak grows, and until the neighbour has been served. So a slower node gets more time."""
        began = time.monotonic()
        peak, grew_at, rounds = 0, began, neighbour.rounds
        while (now := time.monotonic()) < began + SHORTEST_LOAD or now < min(grew_at + 1.5, began + LONGEST_GROWTH):
            if (current := sum(node.peak for node in self.nodes.all)) > peak + 8 * MIB:
                peak, grew_at, rounds = current, now, neighbour.rounds
            await asyncio.sleep(0.1)

        # Only rounds after the last growth count, because earlier ones may have preceded the overload.
        while neighbour.rounds < rounds + NEIGHBOUR_ROUNDS and not neighbour.failure:
            await asyncio.sleep(0.1)

    async def wait_for_memory(self) -> None:
        deadline = time.monotonic() + RETURN_TIME
        while (kept := await asyncio.to_thread(self.still_kept)) and time.monotonic() < deadline:
            await asyncio.sleep(0.2)
        self.load.failures += [f"{RETURN_TIME} s after the load, {what}" for what in kept]

    def still_kept(self) -> list[str]:
        kept = []
        for node in self.nodes.all:
            self.after[node] = node.anonymous
            if (growth := self.after[node] - self.before[node]) > RETAINED:
                kept.append(f"the {node.role} has {mebibytes(growth)} MiB more than before it")
            if readers := node.metric("headwater_http_live_readers"):
                kept.append(f"the {node.role} has {readers:.0f} live readers")
        return kept

    def check_recovery(self) -> None:
        """Does what an overloaded node refuses. That fails if the load has left reservations behind."""
        caller, data = self.nodes.caller(), payload(BINARY, 15 * MIB if self.load.limit >= LIMIT else 4 * MIB)
        try:
            Producer(caller, "/afterwards", BINARY).append(data)
            if caller.call("GET", "/afterwards?offset=-1").body != data:
                raise Failure("a read differs from the append")
        except Failure as failure:
            raise Failure(f"after the load, {failure}") from failure

        if self.load.is_forwarded and self.nodes.entry.metric("headwater_open_streams"):
            raise Failure("the forwarder owns streams, so the case did not test forwarding")

    def peak(self, node: Node) -> int:
        return node.peak - node.file_backed if self.options.discounts_executable else node.peak

    def failures(self) -> list[str]:
        limit = self.load.limit
        found = [f"the {node.role} exceeded its limit" for node in self.nodes.all if self.peak(node) >= limit]
        found += self.load.failures
        if unexpected := set(self.load.tally.statuses) - EXPECTED_STATUSES:
            found.append(f"the load got the statuses {sorted(unexpected)}")
        if self.load.tally.offered <= limit:
            found.append("the case offered no more than the limit")
        return found

    def summary(self) -> str:
        def each(sizes: dict[Node, int]) -> str:
            return "/".join(map(mebibytes, sizes.values())) or "-"

        parts = [
            f"peak {each({node: self.peak(node) for node in self.nodes.all})} MiB",
            f"anonymous {each(self.before)} before, {each(self.after)} after",
            f"offered {mebibytes(self.load.tally.offered)} MiB",
            str(self.load.tally),
            *self.load.notes,
            f"neighbour {self.neighbour or 'not started'}",
        ]
        return "; ".join(parts)


async def run_trial(load: Load, options: Options, logs: Path) -> tuple[str, list[str]]:
    """Returns a summary and the failures."""
    setup = Setup(load.forwarders if load.is_forwarded else 0, load.limit, load.has_tls, load.flags)
    async with running_nodes(load.executable(options.binary, logs), setup, logs, options.patience) as nodes:
        trial = Trial(load, options, nodes)
        await trial.run()
    return trial.summary(), trial.failures()
