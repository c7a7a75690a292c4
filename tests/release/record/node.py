"""Runs the release binary on loopback in a temporary directory."""

import http.client
import json
import shutil
import subprocess
import tarfile
import tempfile
import time
from collections.abc import Iterable
from contextlib import closing
from pathlib import Path
from typing import Any, Self

from testkit.client import Reply, send
from testkit.processes import Child, print_logs, reserve_port, serve_command
from testkit.waiting import eventually

Json = dict[str, Any]
TIMEOUT = 60
# Stands for the directory of a scenario, in commands and in recorded output.
ROOT = "{root}"
POLICY_CONFIG = (
    "refuse /s/refused\npanic /s/panic\nreject-header x-status\nlowest /s/\ngroup /s/rooms/\ncontext /s/rooms/\n"
)


class Workspace:
    """The directory and processes of one scenario."""

    def __init__(self, binary: Path, source: Path, out: Path) -> None:
        self.binary = binary
        self.source = source
        self.out = out
        self.root = Path(tempfile.mkdtemp())
        self.store = f"file://{self.root}/store"
        self.processes: list[subprocess.Popen[bytes]] = []
        shutil.copytree(out / "policy", self.root, dirs_exist_ok=True)
        (self.root / "secret").write_text("release-fixture-secret-0123456789abcdef")

    def __enter__(self) -> Self:
        return self

    def __exit__(self, error: object, *_: object) -> None:
        for process in self.processes:
            process.kill()
            process.wait()
        if error:
            print_logs(*self.root.glob("*.log"))
        else:
            shutil.rmtree(self.root)

    def run(self, args: list[str], env: dict[str, str]) -> subprocess.CompletedProcess[str]:
        command = [str(self.binary), *(arg.replace(ROOT, str(self.root)) for arg in args)]
        return subprocess.run(
            command,
            cwd=self.root,
            env=env,
            input="",
            capture_output=True,
            text=True,
            timeout=TIMEOUT,
            check=False,
        )

    def archive(self, name: str, *members: str) -> None:
        """Archives the secret, the current time and `members`. No node may be writing to them."""

        def portable(entry: tarfile.TarInfo) -> tarfile.TarInfo | None:
            entry.uid = entry.gid = 0
            entry.uname = entry.gname = ""
            # Compiled policies are a cache that is valid for one binary and CPU only.
            return None if entry.name.endswith(".code") else entry

        (self.root / "time-ms").write_text(str(time.time_ns() // 1_000_000))
        with tarfile.open(self.out / f"{name}.tar.gz", "x:gz", format=tarfile.GNU_FORMAT) as archive:
            for member in (*members, "secret", "time-ms"):
                archive.add(self.root / member, member, filter=portable)

    def write_lines(self, name: str, lines: Iterable[str]) -> None:
        (self.out / name).write_text("".join(f"{line}\n" for line in lines))

    def write_jsonl(self, name: str, values: Iterable[Json]) -> None:
        self.write_lines(f"{name}.jsonl", (json.dumps(v).replace(str(self.root), ROOT) for v in values))


class Node:
    """A `headwater serve` process. It keeps its ports across restarts."""

    def __init__(self, workspace: Workspace, node_id: int, flags: str) -> None:
        self.workspace = workspace
        self.id = node_id
        self.data = f"data-{node_id}"
        self.flags = flags.split()
        self.token: str | None = None
        self.admin_token: str | None = None
        self.sockets = {listener: reserve_port() for listener in ("listen", "admin", "peer")}

    def address(self, listener: str) -> str:
        return f"127.0.0.1:{self.sockets[listener].getsockname()[1]}"

    def spawn(self) -> None:
        workspace = self.workspace
        command = serve_command(workspace.binary, self.id, Path(self.data), workspace.store, Path("secret"))
        command += [f"--{listener}={self.address(listener)}" for listener in self.sockets]
        command += ["--allow-loopback-webhooks", "--no-admin-token", *self.flags]
        self.child = Child(command, {}, workspace.root / f"node-{self.id}.log", workspace.root)
        self.process = self.child.process
        workspace.processes.append(self.process)

    def start(self) -> Self:
        self.spawn()
        self.child.wait_for("readiness", lambda: self.send("GET /ready").status == 200)
        self.child.wait_for("a load report", lambda: self.get(f"/admin/nodes/{self.id}")["load"])
        self.child.wait_for("an active policy", lambda: self.get("/admin/cluster")["policy"]["name"] != "native")
        return self

    def kill(self) -> None:
        self.child.kill()

    def headers(self, request: str, headers: dict[str, str] | None) -> dict[str, str]:
        """Adds the node's token for streams or for the admin API, unless the request has other credentials."""
        if self.admin_token and request.split()[1].startswith(("/admin", "/__ds/admin")):
            return {"authorization": f"Bearer {self.admin_token}"} | (headers or {})

        needs_token = self.token and " /s/" in request and "signature=" not in request
        return ({"authorization": f"Bearer {self.token}"} if needs_token else {}) | (headers or {})

    def send(self, request: str, body: Any = "", headers: dict[str, str] | None = None) -> Reply:
        """Sends `METHOD /path` to the listener that serves the path. A body is text, `@file` or JSON."""
        method, path = request.split()
        text = body if isinstance(body, str) else json.dumps(body)
        data = (self.workspace.root / text[1:]).read_bytes() if text.startswith("@") else text.encode()
        listener = "admin" if path.startswith(("/admin", "/health", "/ready", "/metrics")) else "listen"
        with closing(http.client.HTTPConnection(self.address(listener), timeout=TIMEOUT)) as connection:
            return send(connection, method, path, self.headers(request, headers), data)

    def ok(self, request: str, body: Any = "", headers: dict[str, str] | None = None) -> Reply:
        response = self.send(request, body, headers)
        assert response.status < 400, f"{request}: {response}"
        return response

    def get(self, path: str) -> Any:
        return self.ok(f"GET {path}").json()

    def purge(self) -> None:
        request = {"index": self.ok("POST /admin/purge", {}).json()["index"]}
        eventually("the purge", lambda: self.ok("POST /admin/purge", request).json()["step"] == "done")

    def activate_policy(self) -> None:
        self.ok("PUT /admin/policies/custom", "@policy.wasm")
        self.ok("POST /admin/policies/activate", {"digest": "custom", "rollback_after": 100})

    def activate_configured_policy(self) -> None:
        self.ok("PUT /admin/policies/configured", "@budgeted.wasm")
        settings = {"config": POLICY_CONFIG, "on_failure": "refuse"}
        self.ok("POST /admin/policies/activate", {"digest": "configured"} | settings)
