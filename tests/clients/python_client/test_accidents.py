"""Copies of a process, and proxies that lose a response."""

import asyncio
import json
import subprocess
import sys
import time
from collections.abc import AsyncIterator
from pathlib import Path

import httpx
import pytest
from headwater_client import AsyncHeadwater, HeadwaterError

from faults import PATIENCE, Network, fails_with, source
from servers import PACKAGE, TOKEN

pytestmark = pytest.mark.anyio


def run_copies(url: str, name: str, case: str) -> dict[str, str | None]:
    """Returns the error code of each message's append."""
    command = [sys.executable, "-B", str(Path(__file__).with_name("copies.py")), url, TOKEN, name, *case.split()]
    output = subprocess.check_output(command, env={"PYTHONPATH": str(PACKAGE)}, timeout=PATIENCE)
    codes = dict(json.loads(line) for line in output.splitlines())
    assert len(codes.keys() - {"before"}) == 14
    return codes


@pytest.mark.parametrize("case", ["blocking", "blocking used", "used", "snapshot", "snapshot used in-turn"])
async def test_copies_store_everything(streams: AsyncHeadwater, url: str, name: str, case: str) -> None:
    await streams.create(name)
    codes = run_copies(url, name, case)
    assert set(codes.values()) == {None}
    assert sorted((await streams.history(name)).messages) == sorted(codes)


@pytest.mark.parametrize("case", ["snapshot used", "snapshot used clock-back", "snapshot used clock-back in-turn"])
async def test_an_append_of_a_copy_is_stored_or_fails(streams: AsyncHeadwater, url: str, name: str, case: str) -> None:
    await streams.create(name)
    codes = run_copies(url, name, case)
    succeeded = [message for message, code in codes.items() if code is None]
    assert sorted((await streams.history(name)).messages) == sorted(succeeded)
    assert set(codes.values()) <= {None, "producer-fenced"}
    # A copy that was fenced takes another id.
    assert all(f"{number}a" in succeeded or f"{number}b" in succeeded for number in range(7))


async def test_a_clock_may_jump(streams: AsyncHeadwater, name: str, monkeypatch: pytest.MonkeyPatch) -> None:
    await streams.create(name)
    days = [0, 1, -1, 365, 0]
    start = time.time_ns()
    for day in days:
        monkeypatch.setattr(time, "time_ns", lambda day=day: start + day * 86_400 * 10**9)
        await streams.append(name, day)
    assert (await streams.history(name)).messages == days


async def test_a_write_in_a_batch_learns_that_a_copy_is_ahead(
    watched: AsyncHeadwater, network: Network, name: str
) -> None:
    async def acknowledge_later_number(request: httpx.Request) -> httpx.Response:
        if not request.url.path.endswith("/__ds/appends"):
            return await network.deliver(request)
        results = [json.dumps({"index": index, "status": 204, "headers": {"producer-seq": "1"}}) for index in range(2)]
        return httpx.Response(200, headers={"Content-Type": "application/x-ndjson"}, content="\n".join([*results, ""]))

    async def tokens() -> AsyncIterator[int]:
        await begun.wait()
        yield 1
        await asyncio.sleep(PATIENCE)

    network.fault = acknowledge_later_number
    begun = asyncio.Event()
    replies = [watched.write(f"{name}/{index}", tokens()) for index in range(2)]
    for reply in replies:
        await reply.created
    begun.set()
    for reply in replies:
        with fails_with("already-written"):
            await reply


async def append_through_proxy(
    client: AsyncHeadwater, network: Network, names: list[str], first: int | None, is_stored: bool, refusal: int
) -> set[str | None]:
    """Appends 1, 2 and 3 to each stream in one request, which for several streams is a batch.

    That gets the status `first`, or no response. Each retry gets `refusal`, but smaller requests pass.
    """
    attempts = 0

    async def proxy(request: httpx.Request) -> httpx.Response:
        nonlocal attempts
        if b"[1,2,3]" not in request.content:
            return await network.deliver(request)
        attempts += 1
        if attempts > 1:
            return httpx.Response(refusal)

        assert request.url.path.endswith("/__ds/appends") == (len(names) > 1)
        if is_stored:
            await (await network.deliver(request)).aread()
        if first is None:
            raise httpx.ReadError("the test dropped the response")
        return httpx.Response(first)

    for name in names:
        await client.create(name)
    network.fault = proxy
    calls = [client.append(name, message) for name in names for message in (1, 2, 3)]
    results = await asyncio.gather(*calls, return_exceptions=True)
    for name in names:
        assert (await client.history(name)).messages == [1, 2, 3]
    assert all(result is None or isinstance(result, HeadwaterError) for result in results)
    return {getattr(result, "code", None) for result in results}


@pytest.fixture(autouse=True)
def patient_batches(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("headwater_client._sender._SLOW_SECONDS", PATIENCE)


@pytest.mark.parametrize(("refusal", "count"), [(403, 1), (401, 1), (415, 1), (400, 2), (413, 2)])
@pytest.mark.parametrize("loss", [504, 408, 404, None])
async def test_appends_are_not_split_after_an_unknown_outcome(
    watched: AsyncHeadwater, network: Network, name: str, loss: int | None, refusal: int, count: int
) -> None:
    names = [f"{name}/{index}" for index in range(count)]
    assert await append_through_proxy(watched, network, names, loss, True, refusal) == {"outcome-unknown"}


@pytest.mark.parametrize(("status", "count"), [(429, 1), (403, 2)])
async def test_appends_are_split_after_mere_refusals(
    watched: AsyncHeadwater, network: Network, name: str, status: int, count: int
) -> None:
    names = [f"{name}/{index}" for index in range(count)]
    assert await append_through_proxy(watched, network, names, status, False, 413) == {None}


@pytest.mark.parametrize("ending", ["delete", "stop"])
async def test_a_retry_spares_the_successor(
    streams: AsyncHeadwater, watched: AsyncHeadwater, network: Network, name: str, ending: str
) -> None:
    async def lose_response(request: httpx.Request) -> httpx.Response:
        response = await network.deliver(request)
        if request.method == "HEAD":
            return response
        network.fault = network.deliver
        await streams.delete(name)
        await streams.create(name)
        await streams.append(name, "successor")
        return httpx.Response(502)

    await streams.create(name)
    network.fault = lose_response
    if ending == "delete":
        await watched.delete(name)
    else:
        with fails_with("deleted"):
            await watched.stop(name)
    history = await streams.history(name)
    assert (history.messages, history.reason) == (["successor"], None)


async def test_a_ttl_of_zero_is_refused(streams: AsyncHeadwater, name: str) -> None:
    with fails_with("invalid-argument"):
        await streams.create(name, ttl=0)
    with fails_with("invalid-argument"):
        await streams.write(name, source(1), ttl=0)
