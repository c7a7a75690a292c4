"""Runs the image, the Compose file and the Helm chart in the engines that it is given."""

import argparse
import os
import secrets
import shutil
import signal
import sys
import tempfile
import time
import traceback
from pathlib import Path
from typing import Any

import compose_checks
import helm_checks
import image_checks
from checks import Part, Trial, attempt
from engine import built_image, copy_binary
from testkit.processes import print_logs
from testkit.waiting import Failure

PARTS: list[Part[Any]] = [image_checks.PART, compose_checks.PART, helm_checks.PART]
CHECKS = {name: part for part in PARTS for name in part.checks}
ENGINE_RESTART = "compose.engine_restart"


def parse_options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="tests/run long containers", description=__doc__)

    def option(name: str, value: str, text: str) -> None:
        variable = "HEADWATER_TEST_" + name.upper().replace("-", "_")
        parser.add_argument(
            f"--{name}",
            metavar=value,
            type=Path if value == "FILE" else str,
            default=os.environ.get(variable) or None,
            help=f"{text} [env: {variable}]",
        )

    option("docker-host", "URL", "a Docker engine on this machine, such as unix:///var/run/docker.sock")
    option("restart-engine", "COMMAND", f"restarts that engine; without it, {ENGINE_RESTART} is left out")
    option("release-binary", "FILE", "an optimised binary for the image; by default the Containerfile compiles one")
    option("previous-binary", "FILE", "the same for the previous release, from which helm.upgrade starts")
    option("kube-context", "NAME", "a context of your kubeconfig, such as kind-kind")
    option("load-image", "COMMAND", "copies an image from Docker to that cluster, such as 'kind load docker-image'")
    parser.add_argument("--previous", required=True, help="the commit of the previous release")
    parser.add_argument("--directory", required=True, type=Path, help="for the files and logs of failed checks")
    parser.add_argument("--list", action="store_true", help="print the names of the checks")
    parser.add_argument("names", nargs="*", help=f"checks, or the parts {', '.join(it.name for it in PARTS)}")

    options = parser.parse_intermixed_args()
    if unknown := set(options.names) - set(CHECKS) - {part.name for part in PARTS}:
        parser.error(f"unknown part or check {min(unknown)!r}: --list prints the names")
    return options


def isolate_environment() -> None:
    """Keeps commands away from the caller's own clusters, projects and stores."""
    for name in list(os.environ):
        if name.startswith(("HEADWATER_", "COMPOSE_", "HELM_", "AWS_", "MINIO_", "DOCKER_CONTEXT", "BUILDX_BUILDER")):
            del os.environ[name]


def missing(options: argparse.Namespace, selected: list[str]) -> list[str]:
    problems = [f"{it} is not on PATH" for it in ("docker", "curl", "openssl") if not shutil.which(it)]
    if not options.docker_host:
        problems.append("no Docker engine is given: pass --docker-host, such as unix:///var/run/docker.sock")
    elif shutil.which("docker"):
        for command in ("version", "buildx version", "compose version"):
            result = attempt("docker", "--host", options.docker_host, *command.split())
            if result.returncode != 0:
                problems.append(f"`docker {command}` fails: {result.stderr.strip()}")

    if options.release_binary and not options.release_binary.is_file():
        problems.append(f"--release-binary {options.release_binary} is not a file")
    if ENGINE_RESTART in options.names and not options.restart_engine:
        problems.append(f"{ENGINE_RESTART} needs --restart-engine, such as 'sudo systemctl restart docker'")
    for part in PARTS:
        if any(name in part.checks for name in selected):
            problems += part.missing(options)
    return problems


def passes(name: str, options: argparse.Namespace, image: str) -> bool:
    unique = f"headwater-test-{secrets.token_hex(4)}"
    directory = options.directory.resolve() / f"{name}-{unique}"
    directory.mkdir(mode=0o700)
    part = CHECKS[name]
    start = time.monotonic()

    try:
        with part.fixture(Trial(options, unique, directory, image)) as fixture:
            part.checks[name](fixture)
    except Failure:
        print_logs(*directory.glob("*.log"))
        traceback.print_exc()
        print(f"{name} FAILED. Its logs are in {directory}", flush=True)
        return False

    shutil.rmtree(directory)
    print(f"{name} passed in {time.monotonic() - start:.0f} s", flush=True)
    return True


def main() -> None:
    options = parse_options()
    selected = [name for name, part in CHECKS.items() if not options.names or {name, part.name} & set(options.names)]
    if options.list:
        print("\n".join(selected))
        return

    isolate_environment()
    if problems := missing(options, selected):
        sys.exit("\n  ".join(["cannot run the stage containers (see its --help):", *problems]))
    if ENGINE_RESTART in selected and not options.restart_engine:
        print(f"{ENGINE_RESTART} is left out, because it needs --restart-engine")
        selected.remove(ENGINE_RESTART)

    os.environ["DOCKER_HOST"] = options.docker_host
    options.directory.mkdir(parents=True, exist_ok=True)
    # Removes the containers on the way out.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(143))

    print("building the image", flush=True)
    with (
        built_image(f"localhost/headwater-test:run-{secrets.token_hex(4)}", options.release_binary) as image,
        tempfile.TemporaryDirectory(dir=options.directory.resolve()) as programs,
    ):
        # The manual also runs `headwater` outside the containers.
        copy_binary(image, Path(programs))
        os.environ["PATH"] = f"{programs}:{os.environ['PATH']}"
        failed = [name for name in selected if not passes(name, options, image)]

    if failed:
        sys.exit(f"failed: {' '.join(failed)}")


if __name__ == "__main__":
    try:
        main()
    except Failure as failure:
        sys.exit(str(failure))
