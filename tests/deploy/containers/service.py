"""A bucket and the containers of one `--single` node, started as the guide says."""

import secrets
import shlex
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager

import manual
from checks import Trial, attempt
from engine import IMAGE, docker, inspect, logs, store_image
from testkit.client import Client
from testkit.waiting import eventually

GUIDE = "guide/one-container.md"
WORKING_DIRECTORY = "/var/lib/headwater"


class Service:
    def __init__(self, trial: Trial, cleanup: ExitStack) -> None:
        self.trial = trial
        self.cleanup = cleanup
        self.label = f"headwater-test={trial.name}"
        self.token = secrets.token_hex(32)
        self.store_password = secrets.token_hex(16)
        # The URLs of the containers that get traffic.
        self.routes: dict[str, str] = {}
        self.client = Client(lambda: list(self.routes.values()), self.token)

        values = {
            "APP_TOKEN": self.token,
            "CLUSTER_SECRET": secrets.token_hex(32),
            "ACCESS_KEY_ID": "headwater",
            "SECRET_ACCESS_KEY": self.store_password,
        }
        template = manual.block(GUIDE, "HEADWATER_SINGLE=true")
        self.variables = manual.fill(template, {f"{name}=...": f"{name}={value}" for name, value in values.items()})
        self.variables += "AWS_ENDPOINT=http://store:9000\nAWS_ALLOW_HTTP=true\n"

    def start_store(self) -> None:
        store = docker(
            "run",
            "--detach",
            f"--name={self.trial.name}-store",
            f"--label={self.label}",
            f"--network={self.trial.name}",
            "--network-alias=store",
            "--env=MINIO_ROOT_USER=headwater",
            f"--env=MINIO_ROOT_PASSWORD={self.store_password}",
            f"--env=MC_HOST_store=http://headwater:{self.store_password}@127.0.0.1:9000",
            store_image(),
            "server",
            "/data",
        )
        eventually("the bucket", lambda: docker("exec", store, "mc", "mb", "--ignore-existing", "store/my-bucket"))

    def volume(self) -> str:
        """Creates a volume, and returns the flag that mounts it."""
        name = docker("volume", "create", self.trial.name)
        self.cleanup.callback(docker, "volume", "rm", name)
        return f"--volume={name}:{WORKING_DIRECTORY}"

    def launch(self, name: str, *flags: str) -> str:
        """Returns the container's full name."""
        container = f"{self.trial.name}-{name}"
        (self.trial.directory / "headwater.env").write_text(self.variables)
        values = {
            "--name headwater": f"--name {container} --label {self.label} --network {self.trial.name}",
            "-p 4437:4437": "-p 127.0.0.1::4437",
            IMAGE: shlex.join([*flags, self.trial.image]),
        }
        manual.shell(manual.fill(manual.command(GUIDE, "docker run -d"), values), self.trial.directory)
        return container

    def start(self, name: str, *flags: str) -> str:
        container = self.launch(name, *flags)
        self.route_to(container)
        return container

    def route_to(self, container: str) -> None:
        """Waits until the container is ready, and then sends it traffic."""
        url = "http://" + docker("port", container, "4437")
        client = Client(lambda: [url], self.token)
        eventually(f"{container} to be ready", lambda: client.attempt("GET", "/__ds/ready").status == 200)
        self.routes[container] = url

    def exit_of(self, name: str, *flags: str) -> tuple[int, str]:
        """The exit code and the log of a container that cannot start."""
        container = self.launch(name, "--restart=no", *flags)
        return int(docker("wait", container)), logs(container)

    def stop(self, container: str) -> int:
        """Returns the exit code."""
        del self.routes[container]
        docker("stop", container)
        return int(inspect(container)["State"]["ExitCode"])

    def destroy(self, container: str) -> None:
        self.routes.pop(container, None)
        (self.trial.directory / f"{container}.log").write_text(logs(container))
        docker("rm", "--force", "--volumes", container)


def probes(container: str) -> set[str]:
    """The probes that pass inside the container."""
    names = ("health", "started", "ready")
    return {it for it in names if attempt("docker", "exec", container, "headwater", "probe", it).returncode == 0}


@contextmanager
def service_on_a_bucket(trial: Trial) -> Iterator[Service]:
    with ExitStack() as cleanup:
        docker("network", "create", trial.name)
        cleanup.callback(docker, "network", "rm", trial.name)
        service = Service(trial, cleanup)
        try:
            service.start_store()
            yield service
        finally:
            for container in docker("ps", "--all", f"--filter=label={service.label}", "--format={{.Names}}").split():
                service.destroy(container)
