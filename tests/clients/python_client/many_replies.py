"""Writes and reads many replies with one client, while a test kills or upgrades the servers.

Arguments: PREFIX COUNT TOKEN URL... Each line of input, `progress` or `finish`, gets one line of JSON when it is done.
"""

import asyncio
import json
import sys
from collections.abc import AsyncIterator
from unittest.mock import patch

import httpx
from headwater_client import AsyncHeadwater, HeadwaterError
from headwater_client._batch import has_results

PATIENCE = 300


class Reply:
    def __init__(self, streams: AsyncHeadwater, name: str) -> None:
        self.streams = streams
        self.name = name
        self.yielded = 0
        self.received = 0
        self.is_finished = False

    async def __aiter__(self) -> AsyncIterator[int]:
        while not self.is_finished:
            self.yielded += 1
            yield self.yielded - 1
            await asyncio.sleep(0.1)

    async def write(self) -> None:
        ending = await self.streams.write(self.name, self, close_after=PATIENCE)
        assert ending.reason == "completed", (self.name, ending)

    async def read(self) -> None:
        reader = self.streams.read(self.name, wait_for=PATIENCE)
        async for message in reader:
            assert message == self.received, (self.name, message, self.received)
            self.received += 1
        assert (reader.reason, self.received) == ("completed", self.yielded), self.name


class Counts:
    def __init__(self) -> None:
        self.retries = 0
        self.batches = 0

    def on_retry(self, error: HeadwaterError) -> None:
        self.retries += 1

    def has_results(self, response: httpx.Response) -> bool:
        self.batches += response.status_code == 200
        return has_results(response)

    def report(self, replies: list[Reply]) -> None:
        counts = [reply.yielded for reply in replies]
        print(json.dumps({"retries": self.retries, "batches": self.batches, "counts": counts}), flush=True)


async def progress(replies: list[Reply]) -> None:
    goals = {reply: reply.yielded + 3 for reply in replies}
    async with asyncio.timeout(PATIENCE):
        while any(reply.received < goal for reply, goal in goals.items()):
            await asyncio.sleep(0.05)


async def main(counts: Counts, prefix: str, count: str, token: str, *urls: str) -> None:
    commands = asyncio.StreamReader()
    await asyncio.get_running_loop().connect_read_pipe(lambda: asyncio.StreamReaderProtocol(commands), sys.stdin)
    streams = AsyncHeadwater(urls, token=token, retry_for=PATIENCE, on_retry=counts.on_retry)
    replies = [Reply(streams, f"{prefix}/{number}") for number in range(int(count))]
    async with streams, asyncio.TaskGroup() as tasks:
        for reply in replies:
            tasks.create_task(reply.write())
            tasks.create_task(reply.read())
        while (command := await commands.readline()) == b"progress\n":
            await progress(replies)
            counts.report(replies)
        assert command == b"finish\n", f"unexpected input: {command!r}"
        for reply in replies:
            reply.is_finished = True
    counts.report(replies)


if __name__ == "__main__":
    counts = Counts()
    # A custom httpx client could count the batches too, but would replace the pool that is under test.
    with patch("headwater_client._batch.has_results", counts.has_results):
        asyncio.run(main(counts, *sys.argv[1:]))
