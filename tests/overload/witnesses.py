"""Real clients that read during a load. Each must get the exact bytes of its stream, or report an error."""

import asyncio
import hashlib
import json
from collections.abc import Sequence
from contextlib import closing
from dataclasses import dataclass
from pathlib import Path

from nodes import Nodes
from payloads import TEXT, payload
from settings import MIB
from testkit.processes import DIES_WITH_PARENT
from testkit.producer import Producer
from testkit.waiting import Failure
from wire import LOOPBACK

PROGRAM = Path(__file__).with_name("witness.js")
EVENT_SOURCE = "event-source"
# The outcomes that pass.
EXACT, ERROR = "exact", "error"


@dataclass(frozen=True)
class Witness:
    mode: str
    process: asyncio.subprocess.Process
    output: asyncio.StreamReader


class Witnesses:
    stream = "/witnessed"
    # The official client delivers the complete lines of an event that was cut, so the data must have many.
    data = payload(TEXT, 2 * MIB)

    def __init__(self, nodes: Nodes) -> None:
        self.nodes = nodes
        self.started: list[Witness] = []

    def create_stream(self) -> None:
        with closing(self.nodes.caller()) as caller:
            Producer(caller, self.stream, TEXT).append(self.data)
            caller.call("POST", self.stream, {"stream-closed": "true"})

    async def start(self, modes: Sequence[str], stall: float) -> list[Witness]:
        """Starts a reader for each mode of witness.js. It stalls for `stall` seconds."""
        url = f"http://{LOOPBACK}:{self.nodes.entry.port}{self.stream}"
        for mode in modes:
            command = *DIES_WITH_PARENT, "node", "--no-warnings", str(PROGRAM), mode, url, str(stall)
            process = await asyncio.create_subprocess_exec(*command, stdout=asyncio.subprocess.PIPE)
            assert process.stdout
            self.started.append(Witness(mode, process, process.stdout))
        return self.started[-len(modes) :]

    async def start_stalled(self, modes: Sequence[str], stall: float) -> None:
        """Like `start`, and waits until each reader has stalled inside a response."""
        for witness in await self.start(modes, stall):
            if (line := await witness.output.readline()) != b'"stalled"\n':
                raise Failure(f"the {witness.mode} witness got no response: {line!r}")

    async def start_after(self, seconds: float, modes: Sequence[str]) -> None:
        """Starts readers that meet a load at its height, and then stall as long."""
        await asyncio.sleep(seconds)
        await self.start(modes, seconds)

    async def judge(self) -> str:
        """Waits for all readers, and returns a summary."""
        outcomes = [await self.outcome(witness) for witness in self.started]
        summary = "witnesses: " + ", ".join(f"{it.mode} {outcome}" for it, outcome in zip(self.started, outcomes))
        if not set(outcomes) <= {EXACT, ERROR}:
            raise Failure(summary)
        return summary

    async def outcome(self, witness: Witness) -> str:
        lines = (await witness.output.read()).splitlines()
        if code := await witness.process.wait():
            return f"exited with {code}"

        result = json.loads(lines[-1])
        length, error = result["length"], result["error"]
        is_prefix = hashlib.sha256(self.data[:length]).hexdigest() == result["sha256"]
        if is_prefix and length == len(self.data):
            return EXACT
        # An EventSource has only one error, after which it never reconnects.
        if is_prefix and error and witness.mode != EVENT_SOURCE:
            return ERROR

        received = f"{length:,} of {len(self.data):,} bytes" + ("" if is_prefix else " that differ")
        return f"got {received} ({error or 'no error'})"

    def close(self) -> None:
        for witness in self.started:
            if witness.process.returncode is None:
                witness.process.kill()
