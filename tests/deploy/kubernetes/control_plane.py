"""A private Kubernetes control plane on loopback. It has no kubelet, so no container runs."""

import json
import os
import secrets
import socket
import ssl
import subprocess
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from http.client import HTTPSConnection
from pathlib import Path
from typing import Any

Object = dict[str, Any]

CONTROLLERS = "statefulset,job,disruption,serviceaccount,garbagecollector,persistentvolume-binder,pvc-protection"


class Failure(Exception):
    pass


def wait_for(what: str, condition: Callable[[], bool]) -> None:
    deadline = time.monotonic() + 120
    while not condition():
        if time.monotonic() > deadline:
            raise Failure(f"timed out waiting for {what}")
        time.sleep(0.2)


def free_ports(count: int) -> list[int]:
    with ExitStack() as stack:
        return [stack.enter_context(socket.create_server(("127.0.0.1", 0))).getsockname()[1] for _ in range(count)]


class ControlPlane:
    def __init__(self, directory: Path, port: int) -> None:
        self.directory = directory
        self.port = port
        self.token = secrets.token_hex(16)
        self.certificate = directory / "certificates/apiserver.crt"
        self.kubeconfig = directory / "kubeconfig"
        # Inherits nothing that could lead a client to the user's own cluster.
        self.environment = {"PATH": os.environ["PATH"], "HOME": str(directory), "KUBECONFIG": str(self.kubeconfig)}
        self.processes: dict[str, subprocess.Popen[bytes]] = {}

    def request(self, method: str, path: str, body: Object | None = None) -> tuple[int, Object]:
        for name, process in self.processes.items():
            if process.poll() is not None:
                raise Failure(f"{name} exited with status {process.returncode}")
        context = ssl.create_default_context(cafile=self.certificate)
        connection = HTTPSConnection("127.0.0.1", self.port, context=context, timeout=30)
        content_type = "application/merge-patch+json" if method == "PATCH" else "application/json"
        headers = {"Authorization": f"Bearer {self.token}", "Content-Type": content_type}
        try:
            connection.request(method, path, None if body is None else json.dumps(body), headers)
            response = connection.getresponse()
            return response.status, json.load(response)
        finally:
            connection.close()

    def call(self, method: str, path: str, body: Object | None = None) -> Object:
        status, response = self.request(method, path, body)
        if status >= 300:
            raise Failure(f"{method} {path} returned {status}: {response.get('message')}")
        return response

    def objects(self, path: str) -> dict[str, Object]:
        return {item["metadata"]["name"]: item for item in self.call("GET", path)["items"]}

    def run(self, *command: str, succeeds: bool = True) -> str:
        """Returns the command's output, including its errors."""
        result = subprocess.run(
            command,
            env=self.environment,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            timeout=120,
            check=False,
        )
        if (result.returncode == 0) != succeeds:
            raise Failure(f"`{' '.join(command)}` exited with status {result.returncode}:\n{result.stdout}")
        return result.stdout

    def start(self, program: str, *flags: str) -> None:
        with (self.directory / f"{program}.log").open("wb") as log:
            self.processes[program] = subprocess.Popen([program, *flags], env=self.environment, stdout=log, stderr=log)

    def is_ready(self) -> bool:
        try:
            return self.request("GET", "/api/v1/namespaces/default")[0] == 200
        except OSError:
            return False

    def write_credentials(self) -> None:
        self.run("openssl", "genrsa", "-out", f"{self.directory}/accounts.key", "2048")
        (self.directory / "tokens.csv").write_text(f"{self.token},admin,admin,system:masters\n")
        cluster = {"server": f"https://127.0.0.1:{self.port}", "certificate-authority": str(self.certificate)}
        config = {
            "apiVersion": "v1",
            "kind": "Config",
            "clusters": [{"name": "test", "cluster": cluster}],
            "users": [{"name": "test", "user": {"token": self.token}}],
            "contexts": [{"name": "test", "context": {"cluster": "test", "user": "test"}}],
            "current-context": "test",
        }
        self.kubeconfig.touch(mode=0o600)
        self.kubeconfig.write_text(json.dumps(config))


@contextmanager
def control_plane(directory: Path) -> Iterator[ControlPlane]:
    port, etcd_port, peer_port = free_ports(3)
    etcd, peer = f"http://127.0.0.1:{etcd_port}", f"http://127.0.0.1:{peer_port}"
    plane = ControlPlane(directory, port)
    plane.write_credentials()
    try:
        plane.start(
            "etcd",
            f"--data-dir={directory}/etcd",
            f"--listen-client-urls={etcd}",
            f"--advertise-client-urls={etcd}",
            f"--listen-peer-urls={peer}",
            f"--initial-advertise-peer-urls={peer}",
            f"--initial-cluster=default={peer}",
        )
        plane.start(
            "kube-apiserver",
            f"--etcd-servers={etcd}",
            "--bind-address=127.0.0.1",
            "--advertise-address=127.0.0.1",
            f"--secure-port={port}",
            # The default one rejects a loopback address.
            "--endpoint-reconciler-type=none",
            f"--cert-dir={plane.certificate.parent}",
            f"--token-auth-file={directory}/tokens.csv",
            "--authorization-mode=RBAC",
            f"--service-account-key-file={directory}/accounts.key",
            f"--service-account-signing-key-file={directory}/accounts.key",
            f"--service-account-issuer=https://127.0.0.1:{port}",
            # On by default from Kubernetes 1.35.
            "--feature-gates=PodTopologyLabelsAdmission=true",
        )
        wait_for("the API server", plane.is_ready)
        common = f"--kubeconfig={plane.kubeconfig}", "--secure-port=0", "--leader-elect=false"
        plane.start("kube-scheduler", *common)
        plane.start(
            "kube-controller-manager",
            *common,
            f"--controllers={CONTROLLERS}",
            f"--flex-volume-plugin-dir={directory}/plugins",
            "--pvclaimbinder-sync-period=1s",
        )
        yield plane
    finally:
        for process in reversed(plane.processes.values()):
            process.kill()
            process.wait()
