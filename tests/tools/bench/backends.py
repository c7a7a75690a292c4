"""What many concurrent replies cost one backend, with our clients and with Redis Streams."""

import asyncio
import json
import subprocess
from collections.abc import AsyncIterator, Sequence
from dataclasses import astuple, dataclass

from replies import PYTHON, languages
from servers import Testbed, cpu_seconds, free_port
from settings import HERE, LabelledRow, Row, Settings, medians, show
from testkit.processes import DIES_WITH_PARENT, LOOPBACK

NODE = ["node", HERE / "backend.mjs"]
WRITERS = {
    "typescript": NODE,
    "python": [*PYTHON, HERE / "backend.py", "asyncio"],
    "python-uvloop": [*PYTHON, HERE / "backend.py", "uvloop"],
}
TOKENS_PER_SECOND = 50
LIMITS = {
    "typescript": {"writer_ratio": 2.0, "total_ratio": 1.0, "added_ms": 30.0},
    "python": {"writer_ratio": 1.25, "added_ms": 30.0},
    "python-uvloop": {"writer_ratio": 1.25, "added_ms": 30.0},
}
CAPACITY_DELAY_MS = 100
CAPACITY_STEPS = (50, 100, 150, 200, 250, 300, 400, 500, 600, 700, 800, 1000, 1200, 1500, 2000)
PATIENCE = 90


@dataclass(frozen=True)
class Load:
    """The last arguments of backend.mjs and follow.mjs."""

    replies: int
    tokens_per_second: int
    warm_up: int
    seconds: int


class Role:
    """A process that prints a row for each of its stages."""

    def __init__(self, testbed: Testbed, program: Sequence[object], name: str, url: str, load: Load) -> None:
        command = [str(word) for word in (*DIES_WITH_PARENT, *program, name, url, *astuple(load))]
        self.name = name
        self.timeout = load.seconds + PATIENCE
        self.process = testbed.enter_context(subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE))
        testbed.callback(self.process.kill)

    def start(self) -> None:
        assert self.process.stdin
        self.process.stdin.write(b"\n")
        self.process.stdin.flush()

    async def stage(self) -> Row:
        assert self.process.stdout
        line = await asyncio.wait_for(asyncio.to_thread(self.process.stdout.readline), self.timeout)
        if not line:
            raise RuntimeError(f"the role `{self.name}` exited with status {self.process.wait()}")
        return dict(json.loads(line))


async def measure(testbed: Testbed, writer: Role, read_url: str, servers: dict[str, int], load: Load) -> Row:
    """`servers` has process ids. CPU times are per token, and leave out the readers."""
    await writer.stage()
    reader = Role(testbed, NODE, "read", read_url, load)
    await reader.stage()
    writer.start()
    await writer.stage()
    processes = {"writer": writer.process.pid} | servers
    before = {name: cpu_seconds(pid) for name, pid in processes.items()}
    written = await writer.stage()
    delays = await reader.stage()
    row = {f"{name}_us": 1e6 * (cpu_seconds(pid) - before[name]) / written["tokens"] for name, pid in processes.items()}
    return row | {"total_us": sum(row.values()), "lag_ms": written["lag_ms"]} | delays


async def on_headwater(settings: Settings, language: str, load: Load) -> Row:
    with Testbed() as testbed:
        [node] = await testbed.cluster(settings.binary, 1)
        writer = Role(testbed, WRITERS[language], "write", node.url, load)
        return await measure(testbed, writer, node.url, {"server": node.process.pid}, load)


async def start_redis(testbed: Testbed) -> tuple[str, int]:
    """Returns its URL and its process id."""
    port = free_port()
    command = ["redis-server", "--bind", LOOPBACK, "--port", str(port), "--dir", str(testbed.path)]
    server = testbed.spawn("redis", [*command, "--appendonly", "yes", "--appendfsync", "always", "--save", ""], port)
    server.wait_for("readiness", lambda: "Ready to accept connections" in server.log.read_text())
    return f"redis://{LOOPBACK}:{port}", server.process.pid


async def on_redis(language: str, load: Load) -> Row:
    with Testbed() as testbed:
        url, server = await start_redis(testbed)
        writer = Role(testbed, WRITERS[language], "write", url, load)
        relay = Role(testbed, NODE, "relay", url, load)
        read_url = f"http://{LOOPBACK}:{(await relay.stage())['port']}"
        return await measure(testbed, writer, read_url, {"server": server, "relay": relay.process.pid}, load)


def backends(settings: Settings) -> list[str]:
    """Python runs on both event loops."""
    return [name for name in WRITERS if name.partition("-")[0] in languages(settings)]


def load_of(settings: Settings, replies: int, seconds: int) -> Load:
    return Load(replies, TOKENS_PER_SECOND, 1 if settings.quick else 3, settings.seconds or seconds)


async def beside_redis(settings: Settings) -> AsyncIterator[LabelledRow]:
    for language in backends(settings):
        for replies in settings.only or (5, 20, 100):
            load = load_of(settings, replies, 6)
            runs: dict[str, list[Row]] = {"headwater": [], "redis": []}
            for _ in range(settings.repetitions(3)):
                runs["headwater"].append(await on_headwater(settings, language, load))
                runs["redis"].append(await on_redis(language, load))
            row = medians(runs)
            comparison = {
                "writer_ratio": row["headwater_writer_us"] / row["redis_writer_us"],
                "total_ratio": row["headwater_total_us"] / row["redis_total_us"],
                "added_ms": row["headwater_p50_ms"] - row["redis_p50_ms"],
            }
            is_met = all(comparison[column] <= limit for column, limit in LIMITS[language].items())
            yield {"client": language, "replies": replies, **comparison, **row, "limits": "met" if is_met else "MISSED"}


async def capacity(settings: Settings) -> AsyncIterator[LabelledRow]:
    """Bisects for the most replies whose median delay is within the limit."""
    for language in backends(settings):
        steps = sorted(settings.only or CAPACITY_STEPS)
        best: Row = {"replies": 0}
        while steps:
            middle = len(steps) // 2
            load = load_of(settings, steps[middle], 3)
            runs = [await on_headwater(settings, language, load) for _ in range(settings.repetitions(1))]
            row = {"replies": load.replies} | medians({"headwater": runs})
            show(f"  tried with {language}", row)
            if row["headwater_p50_ms"] < CAPACITY_DELAY_MS:
                best = row
                steps = steps[middle + 1 :]
            else:
                steps = steps[:middle]
        yield {"client": language, **best}
