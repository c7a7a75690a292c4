"""Batches on a real node. `test_sender.py` covers their timing and their failures."""

import asyncio
import time
from collections.abc import Iterator

import httpx
import pytest
from headwater_client import AsyncHeadwater, Headwater, _batch

from faults import NEVER, PATIENCE, Model, Network, fails_with, first_message, source, stored, until
from servers import TOKEN

pytestmark = pytest.mark.anyio


@pytest.fixture(autouse=True)
def results(monkeypatch: pytest.MonkeyPatch) -> list[int]:
    """The statuses that the client gets from batches."""
    statuses = []
    decode = _batch.decode

    def record(line: bytes) -> tuple[int, httpx.Response]:
        index, response = decode(line)
        statuses.append(response.status_code)
        return index, response

    monkeypatch.setattr(_batch, "decode", record)
    monkeypatch.setattr("headwater_client._sender._SLOW_SECONDS", NEVER)
    return statuses


async def test_names_and_messages_are_kept(streams: AsyncHeadwater, name: str, results: list[int]) -> None:
    messages = {"a b": [1, [2]], 'é"': "a\nb\u2028", "100%": None, "c/d?e#f": 10**30, "g:h": "\ud83d", "%41": []}
    for suffix in messages:
        await streams.create(f"{name}/ü/{suffix}")
    await asyncio.gather(*(streams.append(f"{name}/ü/{suffix}", message) for suffix, message in messages.items()))
    assert results == [204] * len(messages)
    for suffix, message in messages.items():
        assert (await streams.history(f"{name}/ü/{suffix}")).messages == [message]


async def test_each_entry_has_its_own_outcome(streams: AsyncHeadwater, name: str, results: list[int]) -> None:
    await streams.create(f"{name}/open")
    await streams.write(f"{name}/closed", source())
    calls = [streams.append(f"{name}/{suffix}", 1) for suffix in ("open", "closed", "missing")]
    outcomes = await asyncio.gather(*calls, return_exceptions=True)
    assert [getattr(outcome, "code", outcome) for outcome in outcomes] == [None, "closed", "not-found"]
    assert sorted(results) == [204, 404, 409]


@pytest.mark.parametrize("is_writing", [True, False])
async def test_replies_end_independently(
    streams: AsyncHeadwater, name: str, results: list[int], is_writing: bool
) -> None:
    models = [Model("first", is_writing=is_writing) for _ in range(6)]
    stopped, deleted, cancelled, *others = [streams.write(f"{name}/{n}", model) for n, model in enumerate(models)]
    for number in range(len(models)):
        await first_message(streams, f"{name}/{number}")
    results.clear()
    await until(lambda: results)
    await streams.stop(f"{name}/0")
    await streams.delete(f"{name}/1")
    cancelled.cancel()
    assert (await stopped).reason == "stopped"
    with fails_with("not-found"):
        await deleted
    assert (await stored(streams, f"{name}/2"))[1] == "failed"
    for model in models:
        model.finish.set()
    assert [(await reply).reason for reply in others] == ["completed"] * 3


async def test_lost_results_store_nothing_twice(watched: AsyncHeadwater, network: Network, name: str) -> None:
    names = [f"{name}/{number}" for number in range(3)]
    for each in names:
        await watched.create(each)
    network.fault = network.lose_every_other_response
    await asyncio.gather(*(watched.append(each, 1) for each in names))
    assert network.requests[len(names)].url.path == f"{name}/__ds/appends"
    for each in names:
        assert (await watched.history(each)).messages == [1]


def test_the_blocking_clients_threads_share_batches(url: str, name: str, results: list[int]) -> None:
    generated: dict[str, list[int]] = {f"{name}/{number}": [] for number in range(5)}
    deadline = time.monotonic() + PATIENCE

    def tokens(numbers: list[int]) -> Iterator[int]:
        while len(results) < 50:
            assert time.monotonic() < deadline
            numbers.append(len(numbers))
            yield numbers[-1]
            time.sleep(0.005)

    with Headwater(url, token=TOKEN) as streams:
        endings = [streams.start_write(each, tokens(numbers)) for each, numbers in generated.items()]
        assert {ending.result().reason for ending in endings} == {"completed"}
        assert {each: streams.history(each).messages for each in generated} == generated
