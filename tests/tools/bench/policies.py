"""The CPU time of `policy test`, and that of a node for each new stream under large policies."""

import os
import resource
import shutil
import subprocess
from collections.abc import AsyncIterator, Callable
from pathlib import Path
from statistics import median

import load
from lifetime import write
from servers import Testbed
from settings import HERE, LabelledRow, Settings

GUEST = HERE.parents[2] / "guest"
RULES = 'place = [{ prefix = "/eu/", require = { region = "eu" } }]\n'
SCENARIO = """nodes = [{ id = 1, labels = { region = "eu" } }, { id = 2 }]
place = [{ name = "a stream", stream = "/rooms/a", expect = [1, 2] }]
"""


def cpu_of(binary: Path, directory: Path, *arguments: object) -> float:
    """Runs a policy command, with a cache of its own. Includes the processes that it starts."""
    env = os.environ | {"XDG_CACHE_HOME": str(directory / "cache"), "CARGO_TARGET_DIR": str(directory / "target")}
    before = resource.getrusage(resource.RUSAGE_CHILDREN)
    command = [str(binary), "policy", *map(str, arguments)]
    subprocess.run(command, cwd=directory, env=env, check=True, capture_output=True)
    after = resource.getrusage(resource.RUSAGE_CHILDREN)
    return after.ru_utime + after.ru_stime - before.ru_utime - before.ru_stime


def append_to(file: Path, text: str) -> None:
    file.write_text(file.read_text() + text)


def compared(case: str, seconds: float, base: float, limit: float) -> LabelledRow:
    ratio = seconds / base
    verdict = "met" if ratio <= limit else "missed"
    return {"case": case, "ms": seconds * 1000, "base_ms": base * 1000, "ratio": ratio, "limit": verdict}


def build_typescript(binary: Path, directory: Path) -> Path:
    component = directory / "typescript.wasm"
    cpu_of(binary, directory, "build", GUEST / "sdk-typescript", "--out", component)
    return component


async def test_loop(settings: Settings) -> AsyncIterator[LabelledRow]:
    with Testbed() as testbed:
        binary, path = settings.binary, testbed.path

        def repeated(edit: Callable[[], object], *arguments: object) -> float:
            """The median of the tests after the first one."""
            times = []
            for _ in range(1 + settings.repetitions(5)):
                edit()
                times.append(cpu_of(binary, path, "test", *arguments))
            return median(times[1:])

        cpu_of(binary, path, "new", "mine")
        # So that the first test does not include the download of the index.
        shutil.copy(GUEST.parent / "Cargo.lock", path / "mine")
        first = cpu_of(binary, path, "test", "mine")
        decide = path / "mine/src/decide.rs"
        # A panic's location has its line, so the component changes too.
        edited = repeated(lambda: decide.write_text("\n" + decide.read_text()), "mine")
        yield compared("first-rust", first, edited, 5)

        (path / "case.toml").write_text(SCENARIO)
        (path / "rules.toml").write_text(RULES)
        builtin = repeated(lambda: None, "builtin", "case.toml")
        rules = repeated(lambda: append_to(path / "rules.toml", "# edited\n"), "rules.toml", "case.toml")
        yield compared("edited-rules", rules, builtin, 2)

        typescript = repeated(lambda: None, build_typescript(binary, path), "case.toml")
        yield compared("unchanged-typescript", typescript, builtin, 6)


async def chat_cost(binary: Path, command: list[object], streams: int) -> float:
    """Starts a node of its own, because an activation makes a node check each stream that it has."""
    with Testbed() as testbed:
        [node] = await testbed.cluster(binary, 1)
        await load.output(binary, "policy", *command, "--force", f"--admin={node.admin}")
        await write([node], "closed", streams // 10)

        before = node.cpu_seconds()
        await write([node], "closed", streams)
        return (node.cpu_seconds() - before) / streams


async def stream_cost(settings: Settings) -> AsyncIterator[LabelledRow]:
    """A node's CPU time for a chat of one append. The policies take turns."""
    streams = settings.streams or 2000
    with Testbed() as testbed:
        rules = testbed.path / "rules.toml"
        tenants = (f'{{ prefix = "/t{number}/", exclude = {{ kind = "gpu" }} }}' for number in range(999))
        rules.write_text(f'place = [{{ prefix = "/chats/" }}, {", ".join(tenants)}]')
        commands: dict[str, list[object]] = {
            "native": ["activate", "native"],
            "default": ["deploy", "builtin"],
            "rules": ["deploy", rules],
            "typescript": ["deploy", build_typescript(settings.binary, testbed.path), "--trusted"],
        }

        times: dict[str, list[float]] = {name: [] for name in commands}
        for _ in range(settings.repetitions(3)):
            for name, command in commands.items():
                times[name].append(await chat_cost(settings.binary, command, streams))

        for name, limit in ("default", 1.5), ("rules", 1.5), ("typescript", 5):
            yield compared(name, median(times[name]), median(times["native"]), limit)
