"""Commands for the Docker engine in `DOCKER_HOST`, and the image under test."""

import json
import re
import shlex
import shutil
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import manual
from checks import ROOT, attempt, run

# Its name in the manual and the Compose file.
IMAGE = "localhost/headwater"
COMPOSE_FILE = Path("host/deploy/compose.yaml")
BUILD_TIMEOUT = 3 * 3600


def docker(*arguments: str | Path) -> str:
    return run("docker", *arguments).strip()


def inspect(container: str) -> Any:
    return json.loads(docker("container", "inspect", container))[0]


def logs(container: str) -> str:
    result = attempt("docker", "logs", container)
    return result.stdout + result.stderr


def store_image() -> str:
    """The Compose file's object store, which includes `mc` and a shell."""
    return str(re.findall(r"MINIO_IMAGE:-(.*)}", (ROOT / COMPOSE_FILE).read_text())[0])


@contextmanager
def built_image(tag: str, binary: Path | None, checkout: Path = ROOT) -> Iterator[str]:
    """Builds the Containerfile, which compiles the checkout unless there is a `binary`."""
    command = manual.fill(manual.command("deploying.md", "docker build"), {IMAGE: tag})
    with tempfile.TemporaryDirectory() as release:
        if binary:
            shutil.copy(binary, Path(release, "headwater"))
            shutil.copy(ROOT / "LICENSE", release)
            command += f" --build-context release={shlex.quote(release)}"
        manual.shell(command, checkout, timeout=BUILD_TIMEOUT)

    try:
        yield tag
    finally:
        docker("image", "rm", tag)


def copy_binary(image: str, directory: Path) -> None:
    container = docker("create", image)
    try:
        docker("cp", f"{container}:/usr/local/bin/headwater", directory)
    finally:
        docker("rm", container)
