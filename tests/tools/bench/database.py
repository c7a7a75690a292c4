"""PostgreSQL with its default durability settings."""

import asyncio
import os
import secrets
import shutil
import signal
import tempfile
from contextlib import suppress
from pathlib import Path
from statistics import median

import load
from servers import Testbed, free_port
from settings import TARGET

PROGRAMS = (TARGET / "tools/postgresql/bin").resolve()
INSERT = (
    "INSERT INTO bare VALUES (nextval('keys')::text, repeat('x', 256)::bytea)"
    " ON CONFLICT DO NOTHING"
)


class Database:
    """A server that stops with its testbed. Nodes started later get the password."""

    def __init__(self, testbed: Testbed) -> None:
        self.testbed, self.port = testbed, free_port()
        self.password = secrets.token_hex()
        self.url = f"postgres://bench@{testbed.store_host}:{self.port}/postgres?sslmode=disable"
        # Another user must reach it, and /tmp may be in memory.
        directory = tempfile.TemporaryDirectory(dir="/var/tmp")
        self.path = Path(testbed.enter_context(directory))
        user = []
        if os.geteuid() == 0:
            # PostgreSQL refuses to run as root.
            shutil.chown(self.path, 65534)
            user = ["setpriv", "--reuid=65534", "--regid=65534", "--clear-groups"]
        self.launch = [*user, "env", f"--chdir={self.path}"]

    async def start(self) -> None:
        (self.path / "password").write_text(self.password)
        login = ["--username=bench", "--pwfile=password", "--auth=scram-sha-256"]
        await load.output(*self.launch, PROGRAMS / "initdb", *login, "--no-sync", "data")
        rule = "host all,replication bench all scram-sha-256\n"
        (self.path / "data/pg_hba.conf").write_text(rule)
        await self.serve("postgres")

    async def add_standby(self) -> None:
        """Makes each commit wait until a second server has flushed it."""
        standby = Database(self.testbed)
        standby.password = self.password
        copy = [PROGRAMS / "pg_basebackup", "-Ddata", "-R", "-cfast", "-d", self.url]
        await load.output(*standby.launch, f"PGPASSWORD={self.password}", *copy)
        await standby.serve("standby")
        setting = "ALTER SYSTEM SET synchronous_standby_names = '*'"
        await self.client("psql", "-Xc", setting, "-c", "SELECT pg_reload_conf()")

    async def serve(self, name: str) -> None:
        os.sync()
        listen = [f"-h{self.testbed.store_host}", f"-p{self.port}", "-k", ""]
        command = [*self.launch, str(PROGRAMS / "postgres"), "-Ddata", *listen]
        process = self.testbed.spawn(name, command, self.port).process
        # Unlike SIGKILL, this also ends its children and frees its shared memory.
        self.testbed.callback(process.wait)
        self.testbed.callback(process.send_signal, signal.SIGQUIT)
        self.testbed.env["PGPASSWORD"] = self.password
        while process.poll() is None:
            with suppress(RuntimeError):
                await self.client("pg_isready", "-d")
                return
            await asyncio.sleep(0.05)
        raise RuntimeError(f"PostgreSQL did not start: see {self.testbed.logs}/{name}.log")

    async def client(self, program: str, *options: object) -> None:
        password = f"PGPASSWORD={self.password}"
        await load.output("env", password, PROGRAMS / program, *options, self.url)

    async def insert_ms(self) -> float:
        """The median time of committing a 256-byte row on one connection."""
        table = "CREATE TABLE bare (key text PRIMARY KEY, value bytea)"
        await self.client("psql", "-Xc", f"CREATE SEQUENCE keys; {table}")
        script, log = self.path / "insert.sql", self.path / "inserts"
        script.write_text(INSERT)
        options = ["-nl", "-Mprepared", "-T1", f"--log-prefix={log}", f"-f{script}"]
        await self.client("pgbench", *options)
        [written] = self.path.glob("inserts.*")
        lines = written.read_text().splitlines()
        return median(int(line.split()[2]) for line in lines) / 1000
