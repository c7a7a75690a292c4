"""Checks of the Compose file, with the commands of docs/deploying.md."""

import shutil
from collections.abc import Iterator
from contextlib import contextmanager

import manual
from checks import ROOT, Part, Trial
from engine import COMPOSE_FILE, IMAGE, inspect
from testkit.client import Client
from testkit.producer import Writers, producing
from testkit.waiting import eventually, expect

PAGE = "deploying.md"
NODES = ("node1", "node2", "node3")
URLS = [f"https://127.0.0.1:{port}" for port in (4437, 4438, 4439)]


class Project:
    """Runs in a copy of the files, so that the credentials of the checkout stay as they are."""

    producer: Writers

    def __init__(self, trial: Trial) -> None:
        self.trial = trial
        self.files = trial.directory / COMPOSE_FILE.parent
        self.files.mkdir(parents=True)
        shutil.copy(ROOT / COMPOSE_FILE.parent / "make-credentials", self.files)
        values = {IMAGE: trial.image, "name: headwater": f"name: {trial.name}"}
        (trial.directory / COMPOSE_FILE).write_text(manual.fill((ROOT / COMPOSE_FILE).read_text(), values))

    def shell(self, script: str) -> str:
        return manual.shell(f"{manual.command(PAGE, 'export COMPOSE_FILE')}\n{script}", self.trial.directory)

    def start(self) -> Client:
        # The image is already built.
        up = manual.fill(manual.block(PAGE, "docker build"), {manual.command(PAGE, "docker build"): ""})
        # Nothing waits or retries between `up --wait` and the next commands.
        script = up + manual.block(PAGE, "token create") + 'echo "$HEADWATER_TOKEN"'
        token = manual.shell(script, self.trial.directory).splitlines()[-1]
        return Client(lambda: URLS, token, self.files / "credentials/ca.crt")

    def start_times(self) -> set[str]:
        return {inspect(f"{self.trial.name}-{node}-1")["State"]["StartedAt"] for node in NODES}

    def wait_until_healthy(self) -> None:
        health = "docker compose ps --format '{{.Health}}' " + " ".join(NODES)
        eventually("three healthy nodes", lambda: self.shell(health).split() == ["healthy"] * len(NODES))
        eventually("doctor", lambda: self.shell(manual.command(PAGE, "exec node1 headwater doctor")))


@contextmanager
def project_under_load(trial: Trial) -> Iterator[Project]:
    project = Project(trial)
    try:
        with producing(project.start()) as project.producer:
            yield project
            project.wait_until_healthy()
    finally:
        project.shell("docker compose logs --no-color >compose.log || true")
        project.shell("docker compose down --volumes --timeout 0")


PART = Part("compose", project_under_load)


@PART.check
def crash(project: Project) -> None:
    # Each in turn, to include the leader.
    for node in NODES:
        project.shell(f"docker compose kill {node}")
        project.producer.advance()
        # Docker takes a `kill` for the operator's wish, and does not restart the container.
        project.shell("docker compose up --wait")


@PART.check
def rolling_restart(project: Project) -> None:
    before = project.start_times()
    project.shell(manual.block(PAGE, "--force-recreate"))
    expect(before.isdisjoint(project.start_times()), "a node did not restart")


@PART.check
def lost_volume(project: Project) -> None:
    volume = f"{project.trial.name}_node2"
    creation_time = "docker volume inspect --format '{{.CreatedAt}}' " + volume
    before = project.shell(creation_time)
    project.shell("docker compose kill node2")
    project.shell(manual.fill(manual.block(PAGE, "--no-deps node2"), {"headwater_node2": volume}))
    expect(project.shell(creation_time) != before, "the node kept its volume")

    # The cluster now needs the vote of the new node.
    project.shell("docker compose kill node1")
    project.producer.advance()
    project.shell("docker compose up --wait")


@PART.check
def restore(project: Project) -> None:
    volumes = {f"headwater_{node}": f"{project.trial.name}_{node}" for node in NODES}
    project.shell("docker compose kill node1 node2 && docker compose rm --force node1 node2")
    project.shell(f"docker volume rm {volumes['headwater_node1']} {volumes['headwater_node2']}")
    project.shell(manual.block(PAGE, "--dry-run"))
    project.shell(manual.fill(manual.block(PAGE, "--yes"), volumes))


@PART.check
def engine_restart(project: Project) -> None:
    before = project.start_times()
    manual.shell(project.trial.options.restart_engine, ROOT)
    eventually("all nodes to start again", lambda: before.isdisjoint(project.start_times()))
