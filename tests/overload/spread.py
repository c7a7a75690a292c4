"""Stalled clients on several nodes. No forwarder is short of memory, but together they fill the owner's."""

import asyncio
from collections.abc import Callable
from contextlib import ExitStack, closing
from functools import partial

from background import Background, background
from behaviours import QUICK_READ, RETRY_AFTER, SLOW_READ, drain
from http1 import Http1Pool
from http2 import Http2Pool
from nodes import Nodes
from payloads import TEXT, accepting_only, letters
from settings import MIB
from testkit.producer import Producer
from testkit.waiting import Failure
from trial import Hold, Load
from wire import Dialer, Exchange, Pool, Request

LARGE_APPEND = 4 * MIB
LARGE_APPENDS = 2
NEIGHBOUR_READ = 400_000


class SpreadStalls(Load):
    """Others keep reading through every node, and a response that the owner cuts ends with an error."""

    is_forwarded = True
    forwarders = 5
    limit = 128 * MIB
    # On each forwarder. With one more, it would cut responses itself.
    clients = 6

    def __init__(self, protocol: str, query: str = "", encoding: str = "identity") -> None:
        super().__init__()
        self.protocol = protocol
        headers = accepting_only(encoding)
        self.request = Request("GET", f"/large?offset=-1{query}", headers, response_size=LARGE_APPENDS * LARGE_APPEND)
        self.expected = letters(NEIGHBOUR_READ)

    async def prepare(self, nodes: Nodes) -> None:
        await asyncio.to_thread(self.write, nodes)

    def write(self, nodes: Nodes) -> None:
        Producer(nodes.caller(), "/medium", TEXT).append(self.expected)
        large = Producer(nodes.caller(), "/large", TEXT)
        for seed in range(LARGE_APPENDS):
            large.append(letters(LARGE_APPEND, seed))

    def pool(self, dialer: Dialer, tasks: Background) -> Pool:
        return Http1Pool(dialer) if self.protocol == "h1" else Http2Pool(dialer, 1, SLOW_READ, tasks)

    async def run(self, nodes: Nodes, hold: Hold) -> None:
        owner, *forwarders = nodes.all
        with ExitStack() as dialers:
            async with background() as tasks:
                pools = [self.pool(dialers.enter_context(Dialer(node.port)), tasks) for node in forwarders]
                stalls = [self.stall(pool, client) for pool in pools for client in range(self.clients)]
                try:
                    stalled = await asyncio.wait_for(asyncio.gather(*stalls), nodes.patience)
                except TimeoutError:
                    raise Failure(f"some readers were refused for {nodes.patience} s") from None

                await asyncio.to_thread(self.read_through_each, nodes)
                await hold()
                await self.resume(stalled)

        reclaimed = await asyncio.to_thread(owner.metric, "headwater_memory_reclaimed_total")
        self.notes.append(f"the owner cut {reclaimed:.0f} responses")
        if not reclaimed:
            self.failures.append("the owner cut no response, so it was not short of memory")

    async def stall(self, pool: Pool, client: int) -> Exchange:
        """Retries until the request is admitted, and reads only the head of its response."""
        self.tally.offered += self.request.size()
        while await self.tally.status(exchange := await pool.open(client, self.request)) != 200:
            with closing(exchange):
                await drain(exchange)
            await asyncio.sleep(RETRY_AFTER)
        return exchange

    def read_through_each(self, nodes: Nodes) -> None:
        for node in nodes.all:
            if nodes.caller(node).call("GET", "/medium?offset=-1").body != self.expected:
                raise Failure(f"a read through the {node.role} differs from the append")

    async def resume(self, stalled: list[Exchange]) -> None:
        for exchange in stalled:
            received = 0
            try:
                while size := await exchange.skip(QUICK_READ):
                    received += size
            except OSError:
                self.tally.broken += 1
                continue

            # The text compresses to no less than 3/4.
            if received < self.request.response_size * 3 // 4:
                raise Failure(f"a response ended without an error after {received} bytes")


SPREAD: dict[str, Callable[[], Load]] = {
    "spread-stalls-h1": partial(SpreadStalls, "h1", encoding="gzip"),
    "spread-stalls-h2": partial(SpreadStalls, "h2", encoding="gzip"),
    "spread-stalls-relayed": partial(SpreadStalls, "h1", query="&live=long-poll"),
}
