"""A writer and a live reader that carry on through faults and record what they see."""

import asyncio
import itertools
import json
import random
import time
from collections.abc import Sequence
from contextlib import suppress

import aiohttp
import load

FAILURES = aiohttp.ClientError, TimeoutError
TEXT = {"content-type": "text/plain"}
FORWARD = {"headwater-follow-redirects": "0"}
TIMEOUT = aiohttp.ClientTimeout(total=10)
RETRY_SECONDS = 0.2


class Writer:
    """Appends numbered lines to one stream, through `urls` in turn."""

    def __init__(
        self, http: aiohttp.ClientSession, urls: list[str], path: str, is_forwarded: bool = False
    ) -> None:
        self.http, self.path = http, path
        self.urls = itertools.cycle([url + path for url in urls])
        self.headers = TEXT | (FORWARD if is_forwarded else {})
        self.numbers = itertools.count()
        # The time of each number's acknowledgement.
        self.acknowledged: dict[int, float] = {}
        # When the latest acknowledged append was sent.
        self.served = 0.0

    async def create(self) -> None:
        """Also appends an empty line, because only that gives the stream an owner."""
        url = next(self.urls)
        await self.http.put(url, headers=self.headers, timeout=TIMEOUT)
        await self.http.post(url, data=b"\n", headers=self.headers, timeout=TIMEOUT)

    async def append(self) -> None:
        number, sent = next(self.numbers), time.monotonic()
        with suppress(*FAILURES):
            await self.http.post(
                next(self.urls), data=b"%d\n" % number, headers=self.headers, timeout=TIMEOUT
            )
            self.acknowledged[number] = time.monotonic()
            self.served = max(self.served, sent)

    async def run(self, interval: float) -> None:
        await asyncio.sleep(random.uniform(0, interval))
        async with asyncio.TaskGroup() as attempts:
            while True:
                # A late attempt stays open, or a slow store would look like an outage.
                attempt = attempts.create_task(self.append())
                await asyncio.sleep(interval)
                await asyncio.wait([attempt], timeout=RETRY_SECONDS - interval)

    def pause(self, since: float) -> float:
        """The longest time without an acknowledgement that ended after `since`, or still lasts."""
        times = itertools.pairwise([*self.acknowledged.values(), time.monotonic()])
        return max(end - start for start, end in times if end > since)

    async def verify(self) -> None:
        # The read need not include appends that are acknowledged while it runs.
        numbers = list(self.acknowledged)
        async with asyncio.timeout(60):
            while True:
                with suppress(*FAILURES):
                    return await load.verify(self.http, next(self.urls), numbers)
                await asyncio.sleep(RETRY_SECONDS)


class Reader:
    """Follows a writer's stream with server-sent events, always on the node at `url`."""

    def __init__(self, url: str, writer: Writer) -> None:
        self.url, self.writer = url + writer.path, writer
        self.offset = "-1"
        self.received: dict[int, float] = {}
        # Only an error status counts: after the end of a response, a client comes back.
        self.refusals: list[float] = []

    async def run(self) -> None:
        while True:
            with suppress(*FAILURES):
                try:
                    await self.follow()
                except aiohttp.ClientResponseError:
                    self.refusals.append(time.monotonic())
            await asyncio.sleep(0.1)

    async def follow(self) -> None:
        query = {"offset": self.offset, "live": "sse"}
        async with self.writer.http.get(self.url, params=query, headers=FORWARD) as response:
            async for line in response.content:
                data = line.removeprefix(b"data:").strip()
                if data.isdigit():
                    self.received.setdefault(int(data), time.monotonic())
                elif data.startswith(b"{"):
                    self.offset = json.loads(data)["streamNextOffset"]

    def lag(self, since: float, notices: Sequence[float] = ()) -> float:
        """The longest time from an acknowledgement to its delivery, or to the next notice."""
        now, longest = time.monotonic(), 0.0
        for number, at in self.writer.acknowledged.items():
            if (received := self.received.get(number, now)) > since:
                notice = next((notice for notice in notices if notice >= at), now)
                longest = max(longest, min(received, notice) - at)
        return longest
