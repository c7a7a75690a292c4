"""Holds a node at any level of memory use. The node sees a control group of files, whose sockets take the rest."""

import asyncio
import shlex
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

from background import background
from nodes import SAMPLE_INTERVAL, Node

# Longer than a node's interval between two samples.
NOTICE_TIME = 0.3


class Container:
    def __init__(self, directory: Path, binary: Path, limit: int) -> None:
        self.group = directory / "cgroup"
        self.group.mkdir()
        # Where a machine with both versions mounts the second.
        (self.group / "unified").symlink_to(".")
        (self.group / "memory.max").write_text(str(limit))
        self.set_socket_memory(0)

        # The mount exists only for the node.
        inner = f'mount --bind {shlex.quote(str(self.group))} /sys/fs/cgroup && exec "$0" "$@"'
        command = shlex.join(["unshare", "--mount", "--propagation=private", "sh", "-c", inner, str(binary)])
        self.executable = directory / "headwater"
        self.executable.write_text(f'#!/bin/sh\nexec {command} "$@"\n')
        self.executable.chmod(0o755)

    def set_socket_memory(self, size: int) -> None:
        draft = self.group / "draft"
        draft.write_text(f"sock {size}\n")
        draft.replace(self.group / "memory.stat")

    async def keep_at(self, node: Node, used: int) -> None:
        while True:
            self.set_socket_memory(max(used - node.anonymous, 0))
            await asyncio.sleep(SAMPLE_INTERVAL)

    @asynccontextmanager
    async def filled(self, node: Node, used: int) -> AsyncIterator[None]:
        """Makes the node count `used` bytes during the block."""
        async with background() as tasks:
            tasks.start(self.keep_at(node, used))
            await asyncio.sleep(NOTICE_TIME)
            yield
        self.set_socket_memory(0)
