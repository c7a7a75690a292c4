"""Cases with TLS, which keeps an encrypted copy of what a socket has not taken."""

import asyncio
from collections.abc import Callable
from contextlib import closing

from background import background
from follower import Follower
from http1 import Http1Pool
from named import BusyStream
from nodes import Nodes
from payloads import BINARY
from trial import Hold, Load
from wire import Dialer, Request

CONNECTING_TOGETHER = 100


class SlowTlsReaders(BusyStream):
    """The node admits idle readers until it is full. It must still have room for them when they fall behind."""

    has_tls = True
    # Only a lack of memory may end a response.
    flags = ("--sse-life=10m",)
    content_type = BINARY
    appends = 30
    interval = 0.2
    most_readers = 5_000
    # A reservation that is too large would refuse more.
    fewest_readers = 3_000
    finishers = 15

    async def run(self, nodes: Nodes, hold: Hold) -> None:
        with Dialer(nodes.entry.port, tls=nodes.tls) as dialer:
            async with background() as tasks:
                pool = Http1Pool(dialer)
                readers: dict[Follower, asyncio.Task[None]] = {}
                while len(readers) < self.most_readers and not self.tally.statuses[503]:
                    for _ in range(CONNECTING_TOGETHER):
                        reader = Follower(len(readers), self.producer, self.start, self.text, is_slow=True)
                        readers[reader] = tasks.start(self.follow_once(pool, reader))
                    await self.becomes_true(lambda: self.tally.statuses.total() + self.tally.broken >= len(readers))

                admitted = {reader: task for reader, task in readers.items() if reader.is_admitted.is_set()}
                if len(admitted) < self.fewest_readers:
                    self.failures.append(f"the node admitted only {len(admitted)} readers")

                await asyncio.to_thread(self.write, len(admitted))
                await hold()
                await self.judge(admitted)

    async def follow_once(self, pool: Http1Pool, reader: Follower) -> None:
        request = Request("GET", f"{self.producer.name}?offset={self.start}&live=sse")
        try:
            with closing(await pool.open(reader.number, request)) as exchange:
                if await self.tally.status(exchange) == 200:
                    await reader.follow(exchange)
        except OSError:
            self.tally.broken += 1

    async def judge(self, readers: dict[Follower, asyncio.Task[None]]) -> None:
        if interrupted := sum(reader.interruptions for reader in readers):
            self.failures.append(f"the node interrupted {interrupted} of {len(readers)} readers")
            return

        # The others leave, because they would take most of this process's time.
        finishers = list(readers)[-self.finishers :]
        for reader, task in readers.items():
            if reader not in finishers:
                task.cancel()

        for reader in finishers:
            reader.is_slow = False
        if not await self.becomes_true(lambda: all(reader.is_complete for reader in finishers)):
            self.failures.append(f"{sum(not it.is_complete for it in finishers)} slow readers could not finish")


TLS: dict[str, Callable[[], Load]] = {"slow-tls-readers": SlowTlsReaders}
