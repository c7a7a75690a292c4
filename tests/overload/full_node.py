"""A case for what readers receive from a node above 7/8 of its limit."""

import asyncio
from collections.abc import Callable
from contextlib import closing
from pathlib import Path

from behaviours import drain
from container import Container
from http1 import Http1Exchange, Http1Pool
from nodes import Nodes
from payloads import TEXT
from testkit.producer import Producer
from testkit.waiting import Failure
from trial import Hold, Load
from wire import Dialer, Request
from witnesses import EVENT_SOURCE, Witnesses

ACCEPT_EVENTS = (("accept", "text/event-stream"),)


class FullNodeReaders(Load):
    """Readers stall, and others connect, while the node stays above 7/8 of its limit."""

    # Each more than the share for connections holds, so that the node is crowded, and refuses the late ones.
    idle_readers = late_readers = 1_100
    stalled_readers = 150
    stall = 4

    def executable(self, binary: Path, directory: Path) -> Path:
        self.container = Container(directory, binary, self.limit)
        return self.container.executable

    async def prepare(self, nodes: Nodes) -> None:
        self.witnesses = nodes.stack.enter_context(closing(Witnesses(nodes)))
        await asyncio.to_thread(self.witnesses.create_stream)
        await asyncio.to_thread(Producer, nodes.caller(), "/idle", TEXT)

    async def send(self, pool: Http1Pool, clients: range, stream: str) -> list[Http1Exchange]:
        """Sends the request of an EventSource for each client, and reads the heads."""
        request = Request("GET", f"{stream}?offset=-1&live=sse", ACCEPT_EVENTS)
        exchanges = [await pool.open(client, request) for client in clients]
        for exchange in exchanges:
            await self.tally.status(exchange)
        return exchanges

    async def run(self, nodes: Nodes, hold: Hold) -> None:
        with Dialer(nodes.entry.port) as dialer:
            pool = Http1Pool(dialer)
            await self.send(pool, range(self.idle_readers), "/idle")
            await self.send(pool, range(self.stalled_readers), self.witnesses.stream)
            self.tally.offered += self.stalled_readers * len(self.witnesses.data)

            pool.idle = {client: dialer.connect() for client in range(self.late_readers)}
            await self.witnesses.start_stalled(["sse", EVENT_SOURCE], self.stall)

            async with self.container.filled(nodes.entry, self.limit * 29 // 32):
                for exchange in await self.send(pool, range(self.late_readers), "/idle"):
                    with closing(exchange):
                        await drain(exchange)
                await self.witnesses.start_stalled(["catch-up"], self.stall / 2)
                await self.witnesses.start(["long-poll", EVENT_SOURCE], 0)
                await hold()

        if refused := self.tally.statuses[503]:
            self.failures.append(f"{refused} EventSources got 503, which closes them for good")
        if not await asyncio.to_thread(nodes.entry.metric, "headwater_memory_refused_requests_total"):
            raise Failure("the node refused no request, so it did not count the memory of its sockets")
        self.notes.append(await self.witnesses.judge())


FULL_NODE: dict[str, Callable[[], Load]] = {"full-node-readers": FullNodeReaders}
