"""Cases for particular ways to exhaust a node's memory."""

import asyncio
import json
import time
from collections.abc import Callable
from contextlib import closing

from background import Background, background
from behaviours import Turn, quick, run_client, stalled
from caller import Caller
from follower import Follower
from http1 import Http1Pool
from kinds import NDJSON, SMALL
from namespace import send_queues
from nodes import Nodes
from payloads import BINARY, JSON, TEXT, letters
from testkit.producer import Producer
from testkit.waiting import Failure
from trial import Hold, Load
from wire import Dialer, Request


class BusyStream(Load):
    """A stream that gets small appends at a steady rate."""

    appends: int
    interval: float
    content_type = TEXT

    async def prepare(self, nodes: Nodes) -> None:
        self.producer = await asyncio.to_thread(Producer, nodes.caller(), "/busy", self.content_type)
        self.start = self.producer.tail
        self.text = letters(self.appends * SMALL)
        # A reader may need several requests.
        self.reader_time = 2 * nodes.patience

    async def becomes_true(self, condition: Callable[[], bool]) -> bool:
        deadline = time.monotonic() + self.reader_time
        while not condition() and time.monotonic() < deadline:
            await asyncio.sleep(0.05)
        return condition()

    def write(self, readers: int) -> None:
        for start in range(0, len(self.text), SMALL):
            due = time.monotonic() + self.interval
            self.producer.append(self.text[start : start + SMALL])
            self.tally.offered += readers * SMALL
            time.sleep(max(due - time.monotonic(), 0))


class SlowSseReaders(BusyStream):
    """Many readers fall behind. One that is quick gets everything, and the slow ones miss nothing."""

    appends = 50
    interval = 0.2
    readers = 1_500
    # Of each sort. If all readers finished, they would move gigabytes.
    finishers = 15

    async def run(self, nodes: Nodes, hold: Hold) -> None:
        with Dialer(nodes.entry.port, tls=nodes.tls) as dialer:
            async with background() as tasks:
                pool = Http1Pool(dialer)
                quick = Follower(self.readers, self.producer, self.start, self.text, is_slow=False)
                tasks.start(quick.run(pool, self.tally))
                await quick.is_admitted.wait()

                slow = [Follower(it, self.producer, self.start, self.text, is_slow=True) for it in range(self.readers)]
                running = {reader: tasks.start(reader.run(pool, self.tally)) for reader in slow}
                await self.becomes_true(lambda: self.tally.statuses.total() + self.tally.broken > self.readers)

                await asyncio.to_thread(self.write, self.readers)
                await hold()
                if not await self.becomes_true(lambda: quick.is_complete):
                    self.failures.append(f"the quick reader got {quick.position} of {len(self.text)} bytes")

                interrupted = sum(reader.interruptions > 0 for reader in slow)
                self.notes.append(f"the node interrupted {interrupted} slow readers, {quick.interruptions} quick")
                await self.finish_some(running, pool, tasks)

    async def finish_some(
        self, running: dict[Follower, asyncio.Task[None]], pool: Http1Pool, tasks: Background
    ) -> None:
        """Lets some slow readers read the rest quickly, and disconnects the others."""
        ranked = sorted(running, key=lambda reader: reader.interruptions)
        continuing = ranked[: self.finishers] + ranked[-self.finishers :]
        # These reconnect by themselves, so that resuming is tested even if the node interrupts nobody.
        reconnecting = ranked[self.finishers : 2 * self.finishers]

        leaving = [task for reader, task in running.items() if reader not in continuing]
        for task in leaving:
            task.cancel()
        await asyncio.wait(leaving)

        finishers = continuing + reconnecting
        for reader in finishers:
            reader.is_slow = False
        for reader in reconnecting:
            tasks.start(reader.run(pool, self.tally))
        if not await self.becomes_true(lambda: all(reader.is_complete for reader in finishers)):
            self.failures.append(f"{sum(not it.is_complete for it in finishers)} slow readers could not finish")


class SlowBinarySseReaders(SlowSseReaders):
    """An unoptimised node encodes text too slowly for so many readers, but keeps up with base64."""

    content_type = BINARY


class UnsentBytes(BusyStream):
    """Socket buffers count against a container's limit, but not as resident memory."""

    socket_buffer = None
    appends = 100
    interval = 0.02
    readers = 50
    max_unsent = 256 << 10
    most_unsent = 0

    async def run(self, nodes: Nodes, hold: Hold) -> None:
        request = Request("GET", f"{self.producer.name}?offset={self.start}&live=sse")
        with Dialer(nodes.entry.port) as dialer:
            async with background() as tasks:
                pool = Http1Pool(dialer)
                for client in range(self.readers):
                    tasks.start(run_client(pool, client, lambda _: request, stalled, self.tally))
                if not await self.becomes_true(lambda: self.tally.statuses[200] == self.readers):
                    self.failures.append("the node did not admit all readers")

                tasks.start(self.watch_sockets(nodes.entry.port))
                await asyncio.to_thread(self.write, self.readers)
                await hold()

        self.notes.append(f"at most {self.most_unsent >> 10:,} KiB unsent in a socket")
        if self.most_unsent >= self.max_unsent:
            self.failures.append(f"a socket had {self.max_unsent >> 10} KiB or more unsent")
        elif self.most_unsent == 0:
            self.failures.append("no socket had unsent bytes, so the readers did not stall")

    async def watch_sockets(self, port: int) -> None:
        while True:
            self.most_unsent = max([self.most_unsent, *send_queues(port)])
            await asyncio.sleep(0.1)


class PushedAppends(BusyStream):
    """The owner pushes small appends to another node, where each stream has one reader. Most of them stall."""

    is_forwarded = True
    content_type = BINARY
    streams = 400
    batch_size = 200
    appends = 180
    size = 4_000

    async def prepare(self, nodes: Nodes) -> None:
        caller = nodes.caller()
        names = [f"/pushed/{number}" for number in range(self.streams)]
        self.producers = [await asyncio.to_thread(Producer, caller, name, self.content_type) for name in names]
        self.piece = letters(self.size)
        self.reader_time = 2 * nodes.patience

    def write_batches(self, caller: Caller) -> None:
        for sequence in range(self.appends):
            for first in range(0, self.streams, self.batch_size):
                self.write_batch(caller, sequence, range(first, first + self.batch_size))
                self.tally.offered += self.batch_size * self.size

    def write_batch(self, caller: Caller, sequence: int, streams: range) -> None:
        """Repeats it until all its entries are stored. Their sequence numbers make that safe."""
        headers = {
            "content-type": self.content_type,
            "producer-id": "overload",
            "producer-epoch": "0",
            "producer-seq": str(sequence),
        }
        entry = {"headers": headers, "text": self.piece.decode()}
        body = "\n".join(json.dumps({"stream": str(number), **entry}) for number in streams)
        for _ in range(caller.patience):
            results = caller.call("POST", "/pushed/__ds/appends", dict(NDJSON), body.encode()).body.splitlines()
            if all(json.loads(result)["status"] < 300 for result in results):
                return
            time.sleep(1)
        raise Failure(f"a batch was not stored: {results[0]!r}")

    async def run(self, nodes: Nodes, hold: Hold) -> None:
        first, *others = self.producers
        with Dialer(nodes.entry.port) as dialer:
            async with background() as tasks:
                pool = Http1Pool(dialer)
                quick = Follower(0, first, first.tail, self.piece * self.appends, is_slow=False)
                tasks.start(quick.run(pool, self.tally))
                for client, producer in enumerate(others, 1):
                    tasks.start(self.stall(pool, client, producer))
                if not await self.becomes_true(lambda: self.tally.statuses[200] >= self.streams):
                    self.failures.append("the node did not admit all readers")

                await asyncio.to_thread(self.write_batches, nodes.caller())
                await hold()
                if not await self.becomes_true(lambda: quick.is_complete):
                    self.failures.append(f"the quick reader got {quick.position} of {len(quick.expected)} bytes")

        pushes = await asyncio.to_thread(nodes.entry.metric, "headwater_fanout_pushes_total")
        self.notes.append(f"the owner pushed {pushes:,.0f} appends")
        if not pushes:
            self.failures.append("no append was pushed")

    async def stall(self, pool: Http1Pool, client: int, producer: Producer) -> None:
        request = Request("GET", f"{producer.name}?offset={producer.tail}&live=sse")
        await run_client(pool, client, lambda _: request, stalled, self.tally)


class LargeHistories(Load):
    """EventSources ask another node for the last messages of a stream, which are large. Half of them stall."""

    is_forwarded = True
    readers = 500
    messages = 3
    size = 1_500_000
    patience_seconds = 60

    async def prepare(self, nodes: Nodes) -> None:
        producer = await asyncio.to_thread(Producer, nodes.caller(), "/history", JSON)
        for _ in range(self.messages + 1):
            await asyncio.to_thread(producer.append, b'"' + letters(self.size) + b'"')

    async def run(self, nodes: Nodes, hold: Hold) -> None:
        target = f"/history?offset=-1&tail={self.messages}&live=sse"
        request = Request("GET", target, (("accept", "text/event-stream"),))
        self.tally.offered += self.readers * self.messages * self.size

        with Dialer(nodes.entry.port) as dialer:
            async with background() as tasks:
                pool = Http1Pool(dialer)
                for client in range(self.readers):
                    behaviour = stalled if client % 2 else quick
                    tasks.start(run_client(pool, client, lambda _: request, behaviour, self.tally))
                relayed = await self.wait_for_relays(nodes)
                await hold()

        self.notes.append(f"the forwarder relayed {relayed:.0f} reads")
        if relayed < self.readers / 2:
            self.failures.append("most reads were not relayed")

    async def wait_for_relays(self, nodes: Nodes) -> float:
        """The owner finds one start after another, and the memory grows only as it does."""
        relayed = 0.0
        for _ in range(self.patience_seconds):
            await asyncio.sleep(1)
            relayed = await asyncio.to_thread(nodes.entry.metric, "headwater_http_sse_streams_total")
            if relayed >= self.readers:
                break
        return relayed


class AbandonedBatches(Load):
    """A small batch starts many entries, whose memory must stay reserved after their client has left."""

    clients = 500
    entries = 1_000
    # Roughly what a batch reserves for a running entry.
    entry_memory = 5 << 10

    async def prepare(self, nodes: Nodes) -> None:
        body = "".join(f'{{"stream":"{number}"}}\n' for number in range(self.entries))
        self.request = Request("POST", "/missing/__ds/appends", NDJSON, body.encode())
        # As many batches as the share for bodies holds. More would wait for it, and be dropped before they start.
        self.turns = asyncio.Semaphore(5)

        with closing(nodes.caller()) as caller:
            reply = await asyncio.to_thread(caller.call, "POST", self.request.target, dict(NDJSON), self.request.body)
        if reply.body.count(b'"not-found"') != self.entries:
            self.failures.append(f"before the load, the entries did not get 404: {reply}")

    @staticmethod
    async def leave_at_once(turn: Turn) -> bool:
        await turn.exchange.send(turn.body)
        turn.tally.hung_up += 1
        return True

    async def leave_after_start(self, turn: Turn) -> bool:
        async with self.turns:
            await turn.exchange.send(turn.body)
            await asyncio.sleep(0.01 + 0.02 * turn.chance)
        turn.tally.hung_up += 1
        return True

    @staticmethod
    async def leave_at_response(turn: Turn) -> bool:
        await turn.exchange.send(turn.body)
        await turn.is_accepted()
        turn.tally.hung_up += 1
        return True

    async def run(self, nodes: Nodes, hold: Hold) -> None:
        self.tally.offered += self.clients * self.entries * self.entry_memory
        # One after the other, because clients that stay keep their reservations, and so hold back the rest.
        for behaviour in self.leave_after_start, self.leave_at_once, self.leave_at_response:
            with Dialer(nodes.entry.port) as dialer:
                async with background() as tasks:
                    pool = Http1Pool(dialer)
                    for client in range(self.clients):
                        tasks.start(run_client(pool, client, lambda _: self.request, behaviour, self.tally))
                    await hold()

        refused = await asyncio.to_thread(nodes.entry.metric, "headwater_http_refused_uploads_total")
        self.notes.append(f"the node counted {refused:.0f} refused uploads")
        if not refused and not self.tally.statuses[503]:
            self.failures.append("no batch got 503")


NAMED: dict[str, Callable[[], Load]] = {
    "slow-sse-readers": SlowSseReaders,
    "slow-binary-sse-readers": SlowBinarySseReaders,
    "large-histories": LargeHistories,
    "abandoned-batches": AbandonedBatches,
    "unsent-bytes": UnsentBytes,
    "pushed-appends": PushedAppends,
}
