"""The cases that pair each kind of request with each kind of client."""

import asyncio
import itertools
import threading
from contextlib import closing
from dataclasses import astuple, dataclass
from functools import partial

from background import Background, background
from behaviours import (
    QUICK_READ,
    SLOW_READ,
    Behaviour,
    hanging_up,
    quick,
    run_client,
    slow,
    stalled,
)
from http1 import Http1Pool
from http2 import Http2Pool
from kinds import KINDS
from nodes import LIMIT, Nodes
from payloads import LONGEST_HEAD
from testkit.waiting import Failure
from trial import Hold, Load
from wire import Dialer, Pool, Request
from witnesses import EVENT_SOURCE, Witnesses

BEHAVIOURS: dict[str, Behaviour] = {
    "many": quick,
    "slow": slow,
    "stalled": stalled,
    "hanging-up": hanging_up,
    "longest": quick,
}
PROTOCOLS = ("h1", "h2")
PATHS = ("direct", "forwarded")

# Their heads alone exceed the limit.
LONGEST_CLIENTS = LIMIT * 5 // 4 // LONGEST_HEAD
HTTP2_SOCKET_BUFFER = 256 << 10
# With smaller groups, the retries of the first clients would delay the start of the last.
STARTED_TOGETHER = 1_000
PROBED_VARIANTS = 9
PROBED_BYTES = 512 << 10
# Seconds. A node takes the memory of a response after 3.
WITNESS_STALL = 4


@dataclass(frozen=True)
class Pair:
    kind: str
    client: str
    protocol: str
    path: str

    @property
    def name(self) -> str:
        return "-".join(astuple(self))


def all_pairs() -> list[Pair]:
    ways = list(itertools.product(PROTOCOLS, PATHS))
    pairs = [
        Pair(kind, client, *ways[(row + column) % len(ways)])
        for row, kind in enumerate(KINDS)
        for column, client in enumerate(BEHAVIOURS)
    ]

    factors = list(KINDS), list(BEHAVIOURS), list(PROTOCOLS), list(PATHS)
    for first, second in itertools.combinations(range(len(factors)), 2):
        covered = {(astuple(pair)[first], astuple(pair)[second]) for pair in pairs}
        missing = set(itertools.product(factors[first], factors[second])) - covered
        assert not missing, f"no case has {missing}"
    return pairs


class PairLoad(Load):
    def __init__(self, pair: Pair) -> None:
        super().__init__()
        self.pair, self.behaviour = pair, BEHAVIOURS[pair.client]
        self.kind = KINDS[pair.kind](is_longest=pair.client == "longest")
        if self.kind.is_longest:
            self.kind.clients = LONGEST_CLIENTS

        self.is_forwarded = pair.path == "forwarded"
        if pair.protocol == "h2":
            self.socket_buffer = HTTP2_SOCKET_BUFFER

    def pool(self, dialer: Dialer, tasks: Background, window: int) -> Pool:
        if self.pair.protocol == "h1":
            return Http1Pool(dialer)
        return Http2Pool(dialer, self.kind.connections, window, tasks)

    async def prepare(self, nodes: Nodes) -> None:
        await asyncio.to_thread(self.kind.prepare, nodes)

        with Dialer(nodes.entry.port) as dialer:
            async with background() as tasks:
                pool = self.pool(dialer, tasks, QUICK_READ)
                for number in range(min(PROBED_VARIANTS, len(self.kind.variants))):
                    if not (request := self.kind.request(number)).waits:
                        await self.probe(pool, request)

    async def probe(self, pool: Pool, request: Request) -> None:
        """Checks that the idle node serves a request, because clients that stall or hang up would not notice."""
        for _ in range(10):
            with closing(await pool.open(0, request)) as exchange:
                await exchange.send(memoryview(request.body))
                status = await exchange.status()

                missing = min(request.response_size, PROBED_BYTES)
                while missing > 0 and (size := await exchange.skip(QUICK_READ)):
                    missing -= size
            if status != 503:
                break
            await asyncio.sleep(1)

        if status >= 300 or missing > 0:
            raise Failure(f"before the load, {request.method} {request.target[:60]} got {status}, or too few bytes")

    def request(self, client: int, count: int) -> Request:
        # The stride differs from the number of clients, so that a client does not repeat one variant.
        return self.kind.request(client + count * (self.kind.clients + 1))

    async def run(self, nodes: Nodes, hold: Hold) -> None:
        if not self.kind.mode:
            await self.run_clients(nodes, hold)
            return

        modes = self.kind.mode, EVENT_SOURCE
        with closing(Witnesses(nodes)) as witnesses:
            await asyncio.to_thread(witnesses.create_stream)
            await witnesses.start_stalled(modes, WITNESS_STALL)

            async def hold_with_late_witnesses() -> None:
                async with asyncio.TaskGroup() as group:
                    group.create_task(witnesses.start_after(WITNESS_STALL / 2, modes))
                    await hold()

            await self.run_clients(nodes, hold_with_late_witnesses)
            self.notes.append(await witnesses.judge())

    async def run_clients(self, nodes: Nodes, hold: Hold) -> None:
        with Dialer(nodes.entry.port) as dialer:
            async with background() as tasks:
                pool = self.pool(dialer, tasks, QUICK_READ if self.behaviour is quick else SLOW_READ)
                for client in range(self.kind.clients):
                    tasks.start(run_client(pool, client, partial(self.request, client), self.behaviour, self.tally))
                    if client % STARTED_TOGETHER == 0:
                        await asyncio.sleep(0)
                await self.feed_during(hold)

    async def feed_during(self, hold: Hold) -> None:
        should_stop = threading.Event()
        feeding = asyncio.get_running_loop().run_in_executor(None, self.kind.feed, should_stop)
        try:
            await hold()
        finally:
            should_stop.set()

        if (fed := await feeding) is not None:
            self.notes.append(f"fed {fed >> 10:,} KiB")
            if fed == 0:
                self.failures.append("no append for the live readers succeeded")
