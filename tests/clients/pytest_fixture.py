"""Runs a test with the fixture of docs/testing.md, while forked workers hold the server's stdin open.

Arguments: the binary, and an empty directory.
"""

import multiprocessing
import os
import sys
from collections.abc import Iterator
from concurrent.futures import ProcessPoolExecutor
from pathlib import Path

import httpx
import pytest


@pytest.fixture(scope="session")
def pool() -> Iterator[ProcessPoolExecutor]:
    with ProcessPoolExecutor(1, multiprocessing.get_context("fork")) as executor:
        yield executor


def create(url: str) -> int:
    return httpx.put(url, timeout=30, trust_env=False).status_code


def test_a_worker_creates_a_stream(headwater_url: str, pool: ProcessPoolExecutor) -> None:
    assert pool.submit(create, f"{headwater_url}/a").result() == 201


def main(binary: Path, directory: Path) -> None:
    source = Path(__file__)
    guide = (source.parents[2] / "docs/testing.md").read_text("utf-8")
    (directory / "conftest.py").write_text(guide.split("```python")[1].split("```")[0], "utf-8")
    (directory / "test_pool.py").write_bytes(source.read_bytes())
    os.environ["PATH"] = f"{binary.parent}:{os.environ['PATH']}"
    os.chdir(directory)
    assert pytest.main(["--quiet", "--basetemp", "tmp"]) == pytest.ExitCode.OK
    assert not list(directory.rglob("headwater")), "the server left its data behind"
    print("passed")


if __name__ == "__main__":
    main(Path(sys.argv[1]), Path(sys.argv[2]))
