"""The kinds of client: how each sends a request and takes its response."""

import asyncio
import random
from collections import Counter
from collections.abc import Awaitable, Callable
from contextlib import closing, suppress
from dataclasses import dataclass, field

from wire import Exchange, Pool, Request

QUICK_READ = 256 << 10
SLOW_READ = 4 << 10
SLOW_READ_PAUSE = 0.25
SLOW_SEND_PAUSE = 0.8
# Enough to outlast a neighbour that keeps retrying.
MAX_REQUESTS = 200
PAUSE = 0.5
RETRY_AFTER = 1.0


@dataclass
class Tally:
    """What the clients of a case offered, and what they saw."""

    offered: int = 0
    statuses: Counter[int] = field(default_factory=Counter)
    # Requests whose connection the node closed, or whose stream it reset.
    broken: int = 0
    hung_up: int = 0

    async def status(self, exchange: Exchange) -> int:
        status = await exchange.status()
        self.statuses[status] += 1
        return status

    def __str__(self) -> str:
        counts = [*sorted(self.statuses.items()), ("broken", self.broken), ("hung-up", self.hung_up)]
        return " ".join(f"{outcome}:{count}" for outcome, count in counts if count) or "no response"


@dataclass(frozen=True)
class Turn:
    """One request of a client."""

    exchange: Exchange
    body: memoryview
    tally: Tally
    # Selects among the variants of a behaviour, independently of the request.
    chance: float

    async def is_accepted(self) -> bool:
        return await self.tally.status(self.exchange) < 300


# Returns False if the node refused the request.
Behaviour = Callable[[Turn], Awaitable[bool]]


async def drain(exchange: Exchange) -> None:
    while await exchange.skip(QUICK_READ):
        pass


async def quick(turn: Turn) -> bool:
    await turn.exchange.send(turn.body)
    is_accepted = await turn.is_accepted()
    await drain(turn.exchange)
    return is_accepted


async def slow(turn: Turn) -> bool:
    # Most of the body comes first, so that the node has something to hold while it waits for the rest.
    sent = 0
    for sixteenths in range(13, 17):
        end = len(turn.body) * sixteenths // 16
        await turn.exchange.send(turn.body[sent:end])
        if (sent := end) < len(turn.body):
            await asyncio.sleep(SLOW_SEND_PAUSE)

    is_accepted = await turn.is_accepted()
    while size := await turn.exchange.skip(SLOW_READ):
        await asyncio.sleep(SLOW_READ_PAUSE * size / SLOW_READ)
    return is_accepted


async def stalled(turn: Turn) -> bool:
    """Stops before the last byte of the body, or after the head of the response."""
    await turn.exchange.send(turn.body[:-1] if turn.chance < 0.75 else turn.body)
    if await turn.is_accepted():
        await asyncio.Event().wait()
    await drain(turn.exchange)
    return False


async def hanging_up(turn: Turn) -> bool:
    """Leaves during the upload, right after it, or after the first bytes of the response."""
    await turn.exchange.send(turn.body[: len(turn.body) * 7 // 8] if turn.chance < 0.25 else turn.body)
    if turn.chance > 0.5:
        with suppress(TimeoutError):
            async with asyncio.timeout(2):
                await turn.is_accepted()
                await turn.exchange.skip(SLOW_READ)
    turn.tally.hung_up += 1
    return True


async def run_client(
    pool: Pool, client: int, request_for: Callable[[int], Request], behaviour: Behaviour, tally: Tally
) -> None:
    """Sends one request after another. `request_for` gets the number of those before it."""
    chances = random.Random(client)
    for count in range(MAX_REQUESTS):
        request = request_for(count)
        if count == 0:
            # Later requests replace this one, so they add nothing to what is offered at once.
            tally.offered += request.size()

        try:
            with closing(await pool.open(client, request)) as exchange:
                is_accepted = await behaviour(Turn(exchange, memoryview(request.body), tally, chances.random()))
        except OSError:
            tally.broken += 1
            is_accepted = False
        await asyncio.sleep(PAUSE if is_accepted else RETRY_AFTER)
