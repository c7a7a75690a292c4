"""What all parts of the stage share: their registry and commands."""

import argparse
import os
import shlex
import subprocess
from collections.abc import Callable, Mapping
from contextlib import AbstractContextManager
from dataclasses import dataclass, field
from pathlib import Path
from typing import Generic, TypeVar

from testkit.waiting import PATIENCE, Failure

ROOT = Path(__file__).resolve().parents[3]

T = TypeVar("T")


@dataclass(frozen=True)
class Trial:
    """The surroundings of one check."""

    options: argparse.Namespace
    # Unique, for a project, a namespace or the start of a container's name.
    name: str
    # Empty at first. It stays if the check fails.
    directory: Path
    # The image of this checkout, in the Docker engine.
    image: str


@dataclass
class Part(Generic[T]):
    """Checks with the same fixture, which is set up and removed for each."""

    name: str
    fixture: Callable[[Trial], AbstractContextManager[T]]
    # Describes each option or program that the part lacks, besides Docker.
    missing: Callable[[argparse.Namespace], list[str]] = lambda _: []
    checks: dict[str, Callable[[T], None]] = field(default_factory=dict)

    def check(self, function: Callable[[T], None]) -> Callable[[T], None]:
        self.checks[f"{self.name}.{function.__name__}"] = function
        return function


def attempt(
    *command: str | Path,
    cwd: Path | None = None,
    env: Mapping[str, str] | None = None,
    stdin: str = "",
    timeout: float = 2 * PATIENCE,
) -> subprocess.CompletedProcess[str]:
    """Runs a command that may fail. `env` adds to the environment."""
    words = [str(word) for word in command]
    variables = {**os.environ, **(env or {})}
    try:
        return subprocess.run(
            words, cwd=cwd, env=variables, input=stdin, timeout=timeout, capture_output=True, text=True, check=False
        )
    except (OSError, subprocess.TimeoutExpired) as error:
        raise Failure(f"cannot run {shlex.join(words)}: {error}") from error


def run(
    *command: str | Path,
    cwd: Path | None = None,
    env: Mapping[str, str] | None = None,
    stdin: str = "",
    timeout: float = 2 * PATIENCE,
) -> str:
    """Runs a command that must succeed, and returns its standard output."""
    result = attempt(*command, cwd=cwd, env=env, stdin=stdin, timeout=timeout)
    if result.returncode != 0:
        raise Failure(f"{shlex.join(result.args)} exited with {result.returncode}:\n{result.stdout}{result.stderr}")
    return result.stdout
