"""A namespace with an object store, in which the commands of `docs/kubernetes.md` run."""

import json
import os
import re
import secrets
import subprocess
import threading
from collections.abc import Iterator, Mapping
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Any

import manual
from checks import ROOT, Trial, attempt, run
from engine import store_image
from testkit.waiting import PATIENCE, eventually

PAGE = "kubernetes.md"
NODES = "app.kubernetes.io/name=headwater"


def select_namespace(trial: Trial) -> dict[str, str]:
    """Returns variables that select the given context and the new namespace. The caller's kubeconfig stays as it is."""
    given = json.loads(run("kubectl", "--context", trial.options.kube_context, "config", "view", "--minify", "-o=json"))
    context = {**given["contexts"][0]["context"], "namespace": trial.name}
    overlay = trial.directory / "kubeconfig"
    overlay.write_text(
        json.dumps({"current-context": trial.name, "contexts": [{"name": trial.name, "context": context}]})
    )
    original = os.environ.get("KUBECONFIG") or str(Path.home() / ".kube/config")
    return {"KUBECONFIG": ":".join([str(overlay), *(str(Path(it).resolve()) for it in original.split(":") if it)])}


class Namespace:
    def __init__(self, trial: Trial) -> None:
        self.trial = trial
        self.env = select_namespace(trial)
        # The local URL of each pod that has one.
        self.urls: dict[str, str] = {}
        # The reclaim policy that each volume had before a restore set it aside.
        self.reclaim_policies: dict[str, str] = {}

    def kubectl(self, *arguments: str, stdin: str = "") -> str:
        return run("kubectl", *arguments, env=self.env, stdin=stdin)

    def get(self, *arguments: str) -> Any:
        return json.loads(self.kubectl("get", *arguments, "-o=json"))

    def shell(self, script: str) -> str:
        return manual.shell(script, self.trial.directory, self.env)

    def follow(self, text: str, values: Mapping[str, str] | None = None) -> str:
        """Runs the manual's code block that contains `text`."""
        return self.shell(manual.fill(manual.block(PAGE, text), values or {}))

    def load(self, image: str) -> None:
        run("bash", "-c", f'{self.trial.options.load_image} "$0"', image)

    def start_store(self) -> None:
        password = secrets.token_hex(16)
        variables = {"MINIO_ROOT_USER": "headwater", "MINIO_ROOT_PASSWORD": password, "HOME": "/data"}
        container = {
            "name": "store",
            "image": store_image(),
            "command": ["sh", "-c", "mkdir -p /data/store/headwater && exec minio server /data/store"],
            "env": [{"name": name, "value": value} for name, value in {**variables, "MINIO_UPDATE": "off"}.items()],
            "volumeMounts": [{"name": "data", "mountPath": "/data"}],
            "readinessProbe": {"httpGet": {"path": "/minio/health/ready", "port": 9000}, "timeoutSeconds": 30},
            "securityContext": {"allowPrivilegeEscalation": False, "capabilities": {"drop": ["ALL"]}},
        }
        spec = {
            "containers": [container],
            "volumes": [{"name": "data", "emptyDir": {}}],
            "securityContext": {"runAsNonRoot": True, "runAsUser": 65532, "seccompProfile": {"type": "RuntimeDefault"}},
        }
        pod = {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "store"}, "spec": spec}
        self.kubectl("create", "-f-", stdin=json.dumps(pod))
        self.kubectl("wait", "pod/store", "--for=condition=Ready", f"--timeout={PATIENCE}s")

        address = self.get("pod/store")["status"]["podIP"]
        (self.trial.directory / "store.env").write_text(
            f"AWS_ACCESS_KEY_ID=headwater\nAWS_SECRET_ACCESS_KEY={password}\nAWS_REGION=us-east-1\n"
            f"AWS_ENDPOINT=http://{address}:9000\nAWS_ALLOW_HTTP=true\n"
        )

    def forward(self, pod: str, stopping: threading.Event) -> None:
        """Keeps a local port open to `pod`. `kubectl` exits whenever the pod does not accept a connection."""
        log = self.trial.directory / f"{pod}.forward"
        command = ["kubectl", "port-forward", "--address=127.0.0.1", pod, ":4437"]
        while not stopping.wait(3):
            with (
                log.open("w") as output,
                subprocess.Popen(command, env={**os.environ, **self.env}, stdout=output, stderr=output) as process,
            ):
                while process.poll() is None and not stopping.wait(0.2):
                    if pod not in self.urls and (found := re.search(r"from (\S+) ->", log.read_text())):
                        self.urls[pod] = f"https://{found[1]}"
                self.urls.pop(pod, None)
                process.kill()

    def record_volumes(self) -> set[str]:
        """Returns the volumes that are in use, and notes their reclaim policies."""
        self.kubectl("wait", "pvc", "--all", "--for=jsonpath={.status.phase}=Bound", f"--timeout={PATIENCE}s")
        volumes = {claim["spec"]["volumeName"] for claim in self.get("pvc")["items"]}
        for name in volumes:
            self.reclaim_policies.setdefault(name, self.get("pv", name)["spec"]["persistentVolumeReclaimPolicy"])
        return volumes

    def save_logs(self) -> None:
        for name, command in {
            "objects": "describe pods,pvc,jobs",
            "pods": "logs --selector=app.kubernetes.io/instance --prefix --tail=-1 --ignore-errors",
        }.items():
            result = attempt("kubectl", *command.split(), env=self.env)
            (self.trial.directory / f"{name}.log").write_text(result.stdout + result.stderr)

    def remove(self) -> None:
        self.kubectl("delete", "namespace", self.trial.name)
        for name, policy in self.reclaim_policies.items():
            patch = {"spec": {"persistentVolumeReclaimPolicy": policy}}
            # A volume that was never retained may be gone already.
            attempt("kubectl", "patch", "pv", name, "--patch", json.dumps(patch), env=self.env)


@contextmanager
def own_namespace(trial: Trial) -> Iterator[Namespace]:
    namespace = Namespace(trial)
    (trial.directory / "host").symlink_to(ROOT / "host")
    namespace.load(trial.image)
    namespace.kubectl("create", "namespace", trial.name)

    with ExitStack() as cleanup:
        cleanup.callback(namespace.remove)
        cleanup.callback(namespace.save_logs)
        namespace.kubectl("label", "namespace", trial.name, "pod-security.kubernetes.io/enforce=restricted")
        eventually("the service account", lambda: namespace.get("serviceaccount/default"))
        namespace.start_store()

        for pod in ("headwater-1", "headwater-3"):
            stopping = threading.Event()
            thread = threading.Thread(target=namespace.forward, args=(pod, stopping))
            thread.start()
            cleanup.callback(thread.join)
            cleanup.callback(stopping.set)
        yield namespace
