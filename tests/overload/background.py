"""Tasks that last as long as a block."""

import asyncio
from collections.abc import AsyncIterator, Coroutine
from contextlib import asynccontextmanager


class Background:
    def __init__(self, group: asyncio.TaskGroup) -> None:
        self.group = group
        self.tasks: list[asyncio.Task[None]] = []

    def start(self, work: Coroutine[None, None, None]) -> asyncio.Task[None]:
        self.tasks.append(self.group.create_task(work))
        return self.tasks[-1]


@asynccontextmanager
async def background() -> AsyncIterator[Background]:
    """Cancels its tasks at the end of the block. An exception in one of them ends the block."""
    async with asyncio.TaskGroup() as group:
        running = Background(group)
        yield running
        for task in running.tasks:
            task.cancel()
