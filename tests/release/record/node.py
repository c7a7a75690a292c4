"""Runs the release binary on loopback in a temporary directory."""

import http.client
import json
import shutil
import socket
import subprocess
import tarfile
import tempfile
import time
from collections.abc import Callable, Iterable
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Self

Json = dict[str, Any]
TIMEOUT = 60
# Stands for the directory of a scenario, in commands and in recorded output.
ROOT = "{root}"
POLICY_CONFIG = (
    "refuse /s/refused\npanic /s/panic\nreject-header x-status\nlowest /s/\ngroup /s/rooms/\ncontext /s/rooms/\n"
)


def wait_until(what: str, condition: Callable[[], object]) -> None:
    deadline = time.monotonic() + TIMEOUT
    while time.monotonic() < deadline:
        try:
            if condition():
                return
        except ConnectionError:
            pass
        time.sleep(0.05)
    raise TimeoutError(f"timed out waiting for {what}")


def reserve_port() -> socket.socket:
    """Binds without listening: a node can listen on the port, but the kernel assigns it to nobody else."""
    reserved = socket.socket()
    reserved.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
    reserved.bind(("127.0.0.1", 0))
    return reserved


@dataclass
class Response:
    status: int
    headers: dict[str, str]
    text: str

    def json(self) -> Any:
        return json.loads(self.text)

    @property
    def offset(self) -> str:
        return self.headers["stream-next-offset"]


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
            print(f"node logs are in {self.root}")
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
        root = self.workspace.root
        command = [str(self.workspace.binary), "serve", f"--node-id={self.id}", f"--data={self.data}"]
        command += [
            f"--store={self.workspace.store}",
            "--cluster-secret-file=secret",
            "--allow-loopback-webhooks",
        ]
        command += [f"--{listener}={self.address(listener)}" for listener in self.sockets]
        with (root / f"node-{self.id}.log").open("ab") as log:
            self.process = subprocess.Popen(command + self.flags, cwd=root, env={}, stderr=log)
        self.workspace.processes.append(self.process)

    def start(self) -> Self:
        self.spawn()
        wait_until("readiness", lambda: self.send("GET /ready").status == 200)
        wait_until("a load report", lambda: self.get(f"/admin/nodes/{self.id}")["load"])
        wait_until("an active policy", lambda: self.get("/admin/cluster")["policy"]["name"] != "native")
        return self

    def kill(self) -> None:
        self.process.kill()
        self.process.wait()

    def headers(self, request: str, headers: dict[str, str] | None) -> dict[str, str]:
        """Adds the node's token for streams or for the admin API, unless the request has other credentials."""
        if self.admin_token and request.split()[1].startswith(("/admin", "/__ds/admin")):
            return {"authorization": f"Bearer {self.admin_token}"} | (headers or {})

        needs_token = self.token and " /s/" in request and "signature=" not in request
        return ({"authorization": f"Bearer {self.token}"} if needs_token else {}) | (headers or {})

    def send(self, request: str, body: Any = "", headers: dict[str, str] | None = None) -> Response:
        """Sends `METHOD /path` to the listener that serves the path. A body is text, `@file` or JSON."""
        method, path = request.split()
        text = body if isinstance(body, str) else json.dumps(body)
        data = (self.workspace.root / text[1:]).read_bytes() if text.startswith("@") else text.encode()
        listener = "admin" if path.startswith(("/admin", "/health", "/ready", "/metrics")) else "listen"
        connection = http.client.HTTPConnection(self.address(listener), timeout=TIMEOUT)
        try:
            connection.request(method, path, data or None, self.headers(request, headers))
            response = connection.getresponse()
            received = {name.lower(): value for name, value in response.getheaders()}
            return Response(response.status, received, response.read().decode())
        finally:
            connection.close()

    def ok(self, request: str, body: Any = "", headers: dict[str, str] | None = None) -> Response:
        response = self.send(request, body, headers)
        assert response.status < 400, f"{request}: {response}"
        return response

    def get(self, path: str) -> Any:
        return self.ok(f"GET {path}").json()

    def purge(self) -> None:
        request = {"index": self.ok("POST /admin/purge", {}).json()["index"]}
        wait_until("the purge", lambda: self.ok("POST /admin/purge", request).json()["step"] == "done")

    def activate_policy(self) -> None:
        self.ok("PUT /admin/policies/custom", "@policy.wasm")
        self.ok("POST /admin/policies/activate", {"digest": "custom", "rollback_after": 100})

    def activate_configured_policy(self) -> None:
        self.ok("PUT /admin/policies/configured", "@budgeted.wasm")
        settings = {"config": POLICY_CONFIG, "on_failure": "refuse"}
        self.ok("POST /admin/policies/activate", {"digest": "configured"} | settings)
