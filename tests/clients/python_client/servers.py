"""Starts servers on loopback. None outlives the tests."""

import json
import os
import subprocess
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

from testkit.processes import Child, reserve_port
from testkit.waiting import PATIENCE

ROOT = Path(__file__).resolve().parents[3]
PACKAGE = ROOT / "host/client/python"
TOKEN = "0123456789abcdef0123456789abcdef"
ENVIRONMENT = {name: value for name, value in os.environ.items() if name.startswith("HEADWATER_TEST_")}
ENVIRONMENT["HEADWATER_LOG"] = "info,openraft=off"
WITH_TOKEN = ENVIRONMENT | {"HEADWATER_APP_TOKEN": TOKEN}
DEV = ["dev", "--port=0", "--dir=dev", "--temporary", "--json"]
REFERENCE_SERVER = """
import { DurableStreamTestServer } from "@durable-streams/server"
console.log(await new DurableStreamTestServer({ port: 0 }).start())
"""
# The logs of the servers that are running.
LOGS: set[Path] = set()


@dataclass(frozen=True)
class Cluster:
    binary: Path
    urls: list[str]
    admin_urls: list[str]

    def admin(self, *arguments: str) -> str:
        command = [str(self.binary), *arguments, "--admin", self.admin_urls[-1]]
        return subprocess.check_output(command, env={}, text=True).strip()


@contextmanager
def running(command: list[str], directory: Path, env: dict[str, str], *fds: int) -> Iterator[Child]:
    """Shuts the server down gracefully after the block."""
    with tempfile.NamedTemporaryFile() as log, Child(command, env, Path(log.name), directory, fds) as child:
        LOGS.add(child.log)
        try:
            yield child
        finally:
            LOGS.remove(child.log)
        child.process.terminate()
        child.process.wait(PATIENCE)


def first_line(child: Child, start: str) -> str:
    """Waits for a complete line of output that begins with `start`."""

    def matches() -> list[str]:
        return [line for line in child.log.read_text().split("\n")[:-1] if line.startswith(start)]

    child.wait_for("its address", matches)
    return matches()[0]


@contextmanager
def dev_cluster(binary: Path, parent: Path, *flags: str) -> Iterator[Cluster]:
    with running([str(binary), *DEV, *flags, "--", "--auth=required"], parent, WITH_TOKEN) as child:
        nodes = json.loads(first_line(child, "{"))["nodes"]
        yield Cluster(binary, [node["url"] for node in nodes], [node["admin_url"] for node in nodes])


@contextmanager
def reference_server() -> Iterator[str]:
    with running(["node", "--input-type=module", "-e", REFERENCE_SERVER], ROOT / "tests", dict(os.environ)) as child:
        yield first_line(child, "http://")


@contextmanager
def reserved_port() -> Iterator[int]:
    """Refuses connections until a server of the test listens on it. Linux gives it to no one else meanwhile."""
    with reserve_port() as holder:
        yield holder.getsockname()[1]
