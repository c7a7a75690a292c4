"""Starts servers on loopback. Each exits when its stdin is closed, so none outlives the tests."""

import json
import os
import socket
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

ROOT = Path(__file__).resolve().parents[3]
PACKAGE = ROOT / "host/client/python"
TOKEN = "0123456789abcdef0123456789abcdef"
ENVIRONMENT = {name: value for name, value in os.environ.items() if name.startswith("HEADWATER_TEST_")}
WITH_TOKEN = ENVIRONMENT | {"HEADWATER_APP_TOKEN": TOKEN}
DEV = ["dev", "--port=0", "--dir=dev", "--temporary", "--exit-with-stdin", "--json"]
REFERENCE_SERVER = """
import { DurableStreamTestServer } from "@durable-streams/server"
console.log(await new DurableStreamTestServer({ port: 0 }).start())
process.stdin.on("end", () => process.exit()).resume()
"""


@dataclass(frozen=True)
class Cluster:
    binary: Path
    urls: list[str]
    admin_urls: list[str]

    def admin(self, *arguments: str) -> str:
        command = [str(self.binary), *arguments, "--admin", self.admin_urls[-1]]
        return subprocess.check_output(command, env={}, text=True).strip()


@contextmanager
def running(command: list[str], directory: Path, env: dict[str, str], *fds: int) -> Iterator[subprocess.Popen[str]]:
    pipe = subprocess.PIPE
    with subprocess.Popen(command, cwd=directory, env=env, stdin=pipe, stdout=pipe, text=True, pass_fds=fds) as process:
        try:
            yield process
        finally:
            process.terminate()


def first_line(process: subprocess.Popen[str]) -> str:
    assert process.stdout
    return str(process.stdout.readline()).strip()


@contextmanager
def dev_cluster(binary: Path, parent: Path, *flags: str) -> Iterator[Cluster]:
    with running([str(binary), *DEV, *flags, "--", "--auth=required"], parent, WITH_TOKEN) as process:
        nodes = json.loads(first_line(process))["nodes"]
        yield Cluster(binary, [node["url"] for node in nodes], [node["admin_url"] for node in nodes])


@contextmanager
def unfinalized_node(binary: Path, parent: Path) -> Iterator[str]:
    environment = ENVIRONMENT | {"HEADWATER_FAULTS": "raft.bootstrap.v14=error"}
    with running([str(binary), *DEV, "--nodes=1"], parent, environment) as process:
        yield json.loads(first_line(process))["nodes"][0]["url"]


@contextmanager
def reference_server() -> Iterator[str]:
    with running(["node", "--input-type=module", "-e", REFERENCE_SERVER], ROOT / "tests", dict(os.environ)) as process:
        yield first_line(process)


@contextmanager
def reserved_port() -> Iterator[int]:
    """Refuses connections until a server of the test listens on it. Linux gives it to no one else meanwhile."""
    with socket.socket() as holder:
        holder.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        holder.bind(("127.0.0.1", 0))
        yield holder.getsockname()[1]
