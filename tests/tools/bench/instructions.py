"""Counts the instructions of appends and tokens with callgrind. Unlike times, they repeat on a noisy machine."""

import shutil
from collections.abc import AsyncIterator
from pathlib import Path

import load
from compare import CONNECTIONS, STREAMS
from servers import Server, Testbed
from settings import RESULTS, LabelledRow, Settings

PROFILES = RESULTS / "callgrind"
# The tasks of client connections and of channels. Heartbeats and commits follow the clock, so they would add noise.
TASKS = [
    f"headwater_node_http::{module}::serve::{closure}"
    # Releases up to 0.2.0 have the last two paths.
    for module in ("listener", "frontend::channel", "conn::listener", "channel::receiver")
    # The second is in binaries from compilers with the earlier symbol mangling.
    for closure in ("{closure#0}", "{{closure}}")
]


async def activate_native(binary: Path, node: Server) -> None:
    await load.output(binary, "policy", "activate", "native", f"--admin={node.admin}")


async def restart_under_callgrind(nodes: list[Server]) -> None:
    """The nodes must have compiled their policy, because under valgrind they cannot start the compiler."""
    options = ["--tool=callgrind", "--instr-atstart=no", "--fair-sched=yes", f"--callgrind-out-file={PROFILES}/%p"]
    options += [f"--toggle-collect={task}" for task in TASKS]
    for node in nodes:
        node.kill()
        node.command = ["valgrind", *options, *node.command]
        node.start()
    for node in nodes:
        await node.ready()


def take_count(node: Server, name: str) -> int:
    """Returns the total of a node's latest dump, and keeps the dump under this name."""
    [dump] = PROFILES.glob(f"{node.process.pid}.*")
    profile = dump.rename(PROFILES / name).read_text()
    return int(profile.rpartition("\ntotals:")[2])


async def control(nodes: list[Server], *command: str) -> None:
    for node in nodes:
        await load.output("vgdb", f"--pid={node.process.pid}", *command)


async def appends(settings: Settings) -> AsyncIterator[LabelledRow]:
    """Instructions in user space for each 1 KiB append, in the tasks that serve it."""
    shutil.rmtree(PROFILES, ignore_errors=True)
    PROFILES.mkdir()
    with Testbed() as testbed:
        flags = ["--routing=forward", "--evict-after=60s"]
        nodes = await testbed.cluster(settings.binary, 2, *flags, joining=["--slots=0"])
        await activate_native(settings.binary, nodes[0])
        await restart_under_callgrind(nodes)
        owner, other = nodes
        await load.create(owner.url, STREAMS)
        await load.wrk(owner.url, CONNECTIONS, STREAMS, 2)
        await control(nodes, "instrumentation", "on")
        await load.wrk(other.url, CONNECTIONS, STREAMS, 5)
        for _ in range(settings.rounds or 2):
            for route, entry in ("direct", owner), ("forwarded", other):
                await control(nodes, "zero")
                row = await load.wrk(entry.url, CONNECTIONS, STREAMS, settings.seconds or 5)
                await control(nodes, "dump")
                on_owner = take_count(owner, f"{route}-owner") / row["requests"]
                on_other = take_count(other, f"{route}-other") / row["requests"]
                if on_owner == 0:
                    raise RuntimeError("callgrind counted nothing: use a binary with symbols, or update TASKS")
                yield {"route": route, "appends": row["requests"], "owner": on_owner, "other": on_other}


async def tokens(settings: Settings) -> AsyncIterator[LabelledRow]:
    """Instructions in user space for each token that an SSE reader gets, with its share of the append."""
    shutil.rmtree(PROFILES, ignore_errors=True)
    PROFILES.mkdir()
    with Testbed() as testbed:
        nodes = await testbed.cluster(settings.binary, 1, "--evict-after=60s", "--sse-life=1h")
        await activate_native(settings.binary, nodes[0])
        await restart_under_callgrind(nodes)
        [node] = nodes
        await control(nodes, "instrumentation", "on")

        for readers, count in (1, 300), (100, 60):
            async with load.sse_readers(f"{node.url}/s{readers}", readers) as deliver:
                await deliver(10)
                await control(nodes, "zero")
                await deliver(count)
                await control(nodes, "dump")
            yield {"readers": readers, "per_token": take_count(node, f"tokens-{readers}") / readers / count}
