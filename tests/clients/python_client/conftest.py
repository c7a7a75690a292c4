"""Tests of host/client/python. To run them without cargo, from the repository's root:

target/tools/python/bin/python -B -m pytest tests/clients/python_client --binary=target/debug/headwater
"""

import uuid
from collections.abc import AsyncIterator, Generator, Iterator
from pathlib import Path

import httpx
import pytest
from headwater_client import AsyncHeadwater
from testkit.processes import end_of_log

from faults import PATIENCE, Network
from servers import LOGS, TOKEN, Cluster, dev_cluster


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--binary", type=Path, help="a test build of the server")
    parser.addoption("--uvloop", action="store_true", help="run the asynchronous tests on uvloop")


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport() -> Generator[None, pytest.TestReport, pytest.TestReport]:
    report = yield
    if report.failed:
        report.sections += [("Log of a server", end_of_log(log)) for log in LOGS]
    return report


@pytest.fixture(autouse=True)
def patient_cleanup(monkeypatch: pytest.MonkeyPatch) -> None:
    """A stalled machine must not use up the time that a write has for its cleanup."""
    monkeypatch.setattr("headwater_client._writer._CLOSE_SECONDS", PATIENCE)
    monkeypatch.setattr("headwater_client._writer._CLEANUP_SECONDS", PATIENCE)


@pytest.fixture
def anyio_backend(request: pytest.FixtureRequest) -> tuple[str, dict[str, bool]]:
    return "asyncio", {"use_uvloop": request.config.getoption("uvloop")}


@pytest.fixture(scope="session")
def binary(pytestconfig: pytest.Config) -> Path:
    path: Path = pytestconfig.getoption("binary") or pytest.exit("pass --binary")
    return path.resolve()


@pytest.fixture(scope="session")
def cluster(binary: Path, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    """One node that requires tokens."""
    with dev_cluster(binary, tmp_path_factory.mktemp("cluster"), "--nodes=1") as cluster:
        yield cluster


@pytest.fixture
def url(cluster: Cluster) -> str:
    return cluster.urls[0]


@pytest.fixture
def name() -> str:
    return f"/replies/{uuid.uuid4()}"


@pytest.fixture
async def streams(url: str) -> AsyncIterator[AsyncHeadwater]:
    async with AsyncHeadwater(url, token=TOKEN) as client:
        yield client


@pytest.fixture
def network() -> Network:
    return Network()


@pytest.fixture
async def watched(url: str, network: Network) -> AsyncIterator[AsyncHeadwater]:
    """A client whose requests pass through `network`."""
    async with httpx.AsyncClient(transport=network) as http, AsyncHeadwater(url, token=TOKEN, http=http) as client:
        yield client
