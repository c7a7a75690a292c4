"""Starts nodes and other servers, and shows their logs after a failure."""

import socket
import subprocess
import sys
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Self

from testkit.waiting import Failure, eventually

LOOPBACK = "127.0.0.1"
# The parent is the thread that starts the program.
DIES_WITH_PARENT = "setpriv", "--pdeathsig=KILL"
LOG_LINES = 40


def reserve_port() -> socket.socket:
    """Binds without listening: a node can listen on the port, but the kernel assigns it to nobody else."""
    reserved = socket.socket()
    reserved.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
    reserved.bind((LOOPBACK, 0))
    return reserved


def serve_command(binary: Path, node_id: int, data: Path, store: str, secret: Path) -> list[str]:
    """A node's command, without its addresses."""
    flags = {"node-id": node_id, "data": data, "store": store, "cluster-secret-file": secret}
    return [str(binary), "serve", *(f"--{name}={value}" for name, value in flags.items())]


def end_of_log(log: Path) -> str:
    lines = log.read_text(errors="replace").splitlines()
    return "\n".join([f"--- end of {log}", *lines[-LOG_LINES:]])


def print_logs(*logs: Path) -> None:
    for log in sorted(logs):
        print(end_of_log(log), file=sys.stderr, flush=True)


@dataclass
class Child:
    """A running program that inherits no variables. A `with` block kills it, and prints its log on an exception."""

    command: list[str]
    env: dict[str, str]
    log: Path
    directory: Path | None = None
    descriptors: Sequence[int] = ()

    def __post_init__(self) -> None:
        self.start()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, _kind: object, error: BaseException | None, _traceback: object) -> None:
        self.kill()
        if isinstance(error, Exception):
            print_logs(self.log)

    def start(self) -> None:
        with self.log.open("ab") as log:
            self.process = subprocess.Popen(
                [*DIES_WITH_PARENT, *self.command],
                cwd=self.directory,
                env=self.env,
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
                pass_fds=self.descriptors,
            )

    def kill(self) -> None:
        self.process.kill()
        self.process.wait()

    def wait_for(self, what: str, condition: Callable[[], object]) -> None:
        """Like `eventually`, but fails as soon as the program exits."""
        eventually(what, lambda: self.process.poll() is not None or condition())
        if self.process.returncode is not None:
            raise Failure(f"{self.command[0]} exited with status {self.process.returncode} before {what}")
