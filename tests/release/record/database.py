"""A temporary PostgreSQL server on loopback, with the user and database that the test harness has."""

import os
import shutil
import signal
import subprocess
import tempfile
from pathlib import Path
from typing import Self

from testkit.processes import reserve_port
from testkit.waiting import eventually

NAME = "headwater"
# Runs the server if the recorder runs as root, which PostgreSQL refuses.
NOBODY = 65534


class Database:
    """`programs` is the directory of `initdb`."""

    def __init__(self, programs: Path) -> None:
        self.programs = programs
        self.directory = tempfile.mkdtemp()
        self.socket = reserve_port()
        self.port = str(self.socket.getsockname()[1])
        self.user = NOBODY if os.geteuid() == 0 else None

    def __enter__(self) -> Self:
        if self.user:
            os.chown(self.directory, self.user, self.user)
        self.run("initdb", "--username", NAME, "--auth=trust", "--no-sync", "data")
        command = [str(self.programs / "postgres"), "-D", "data", "-h", "127.0.0.1", "-p", self.port, "-k", ""]
        self.process = subprocess.Popen(command, cwd=self.directory, user=self.user, stderr=subprocess.DEVNULL)
        eventually("PostgreSQL", lambda: self.run("pg_isready", check=False).endswith("accepting connections\n"))
        self.run("createdb", NAME)
        return self

    def __exit__(self, *_: object) -> None:
        self.process.send_signal(signal.SIGQUIT)
        self.process.wait()
        shutil.rmtree(self.directory)

    def run(self, program: str, *args: str, check: bool = True) -> str:
        env = {"PGHOST": "127.0.0.1", "PGPORT": self.port, "PGUSER": NAME}
        command = [str(self.programs / program), *args]
        return subprocess.run(
            command, cwd=self.directory, user=self.user, env=env, capture_output=True, text=True, check=check
        ).stdout

    def url(self, table: str) -> str:
        return f"postgres://{NAME}@127.0.0.1:{self.port}/{NAME}?table={table}"

    def dump(self) -> str:
        """The tables and their rows as SQL, without the lines that only some versions of psql accept."""
        lines = self.run("pg_dump", "--no-owner").splitlines(keepends=True)
        return "".join(line for line in lines if not line.startswith(("--", "\\restrict", "\\unrestrict")))
