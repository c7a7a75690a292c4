"""The client on servers that lack our extensions."""

import asyncio
from collections.abc import Iterator

import pytest
from headwater_client import AsyncHeadwater

from faults import Model, Network, fails_with, first_message, plain, source, stored, until
from servers import reference_server

pytestmark = pytest.mark.anyio


@pytest.fixture(scope="module")
def url() -> Iterator[str]:
    with reference_server() as url:
        yield url


async def test_lost_responses_store_nothing_twice(watched: AsyncHeadwater, network: Network, name: str) -> None:
    messages = [[1, 2], "a\u2028b", *range(20)]
    reading = asyncio.create_task(stored(watched, name))
    await until(lambda: network.requests)
    network.fault = network.lose_every_other_response
    assert (await watched.write(name, source(*messages))).reason == "completed"
    assert await reading == (messages, "completed")
    assert (await watched.history(name)).messages == messages


@pytest.mark.parametrize("is_writing", [True, False])
async def test_a_stop_aborts_the_source(watched: AsyncHeadwater, network: Network, name: str, is_writing: bool) -> None:
    model = Model("first", is_writing=is_writing)
    reply = watched.write(name, model)
    await first_message(watched, name)
    await until(lambda: is_writing or network.requests[-1].method == "HEAD")
    await watched.stop(name)
    assert (await reply).reason == "stopped"
    assert model.was_aborted


async def test_an_error_of_the_source_closes_the_stream(streams: AsyncHeadwater, name: str) -> None:
    with pytest.raises(KeyError):
        await streams.write(name, source(1, error=KeyError()))
    assert await stored(streams, name) == ([1], "completed")


async def test_a_second_write_changes_nothing(streams: AsyncHeadwater, name: str) -> None:
    first = Model("first")
    reply = streams.write(name, first)
    await first_message(streams, name)
    with fails_with("already-written"):
        await streams.write(name, source("second"))
    first.finish.set()
    assert (await reply).reason == "completed"
    with fails_with("already-written"):
        await streams.write(name, source("late"))
    assert await stored(streams, name) == (["first"], "completed")


async def test_a_silent_writer_notices_a_delete(streams: AsyncHeadwater, name: str) -> None:
    reply = streams.write(name, Model())
    await reply.created
    await streams.delete(name)
    with fails_with("not-found"):
        await reply


async def test_an_open_server_needs_no_signature(url: str, name: str) -> None:
    async with AsyncHeadwater(url) as streams:
        await streams.create(name)
        await streams.append(name, 1)
        await streams.append(name, 2)
        assert (await plain("GET", await streams.sign_url(name))).json() == [1, 2]
