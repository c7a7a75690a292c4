"""The overload suite's slow SSE readers, against a container."""

import asyncio
import socket
import threading
from contextlib import closing
from urllib.parse import urlsplit

from background import background
from behaviours import Tally
from caller import Caller
from engine import inspect
from follower import Follower
from http1 import Http1Pool
from payloads import TEXT, letters
from testkit.producer import Producer
from testkit.waiting import PATIENCE, Failure, eventually
from wire import Dialer

READERS = 1_500
# If all readers finished, they would move gigabytes.
FINISHERS = 30
APPENDS = 50
APPEND_SIZE = 60_000
# With the kernel's default, so many stalled sockets would use up the TCP memory of the whole machine.
SOCKET_BUFFER = 32 << 10


def direct_address(container: str) -> str:
    """Avoids the proxy of the published port, which would read ahead of a slow reader."""
    [network] = inspect(container)["NetworkSettings"]["Networks"].values()
    try:
        socket.create_server((network["Gateway"], 0)).close()
    except OSError as error:
        raise Failure("cannot reach the container's network: the engine must run on this machine, as root") from error
    return str(network["IPAddress"])


async def fall_behind_and_catch_up(stream: Producer, address: str) -> None:
    text = letters(APPENDS * APPEND_SIZE)
    tally = Tally()
    quick, *slow = [Follower(it, stream, stream.tail, text, is_slow=it > 0) for it in range(1 + READERS)]

    with Dialer(4437, address, SOCKET_BUFFER) as dialer:
        async with background() as tasks:
            pool = Http1Pool(dialer)
            tasks.start(quick.run(pool, tally))
            running = [tasks.start(reader.run(pool, tally)) for reader in slow]
            await asyncio.to_thread(eventually, "all readers", lambda: all(it.is_admitted.is_set() for it in slow))

            for start in range(0, len(text), APPEND_SIZE):
                await asyncio.to_thread(stream.append, text[start : start + APPEND_SIZE])
                await asyncio.sleep(0.2)
            await asyncio.to_thread(eventually, "the quick reader", lambda: quick.is_complete)
            behind = sum(len(text) - reader.position for reader in slow)
            print(f"  {READERS} readers were {behind >> 20} MiB behind; responses: {tally}", flush=True)

            for task in running[FINISHERS:]:
                task.cancel()
            finishers = slow[:FINISHERS]
            for reader in finishers:
                reader.is_slow = False
            await asyncio.to_thread(eventually, "the slow readers", lambda: all(it.is_complete for it in finishers))


def read_slowly(container: str, url: str) -> None:
    """Checks that a quick reader gets everything, and that slow ones miss nothing."""
    try:
        with closing(Caller(urlsplit(url).port or 80, threading.Event(), PATIENCE)) as writer:
            asyncio.run(fall_behind_and_catch_up(Producer(writer, "/busy", TEXT), direct_address(container)))
    except ExceptionGroup as error:
        raise Failure("the slow readers failed") from error
