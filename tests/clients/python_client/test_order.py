"""The order of calls that are not awaited one after another."""

import asyncio
import json
from collections.abc import Awaitable
from concurrent.futures import ThreadPoolExecutor

import httpx
import pytest
from headwater_client import AsyncHeadwater, Headwater, HeadwaterError

from faults import NEVER, Network, source, stored, until
from servers import TOKEN

pytestmark = pytest.mark.anyio

TOO_DEEP = json.loads("[" * 200 + "]" * 200)


async def codes_of(*calls: Awaitable[object]) -> list[str | None]:
    results = await asyncio.gather(*calls, return_exceptions=True)
    assert all(isinstance(result, HeadwaterError) for result in results if isinstance(result, BaseException))
    return [result.code if isinstance(result, HeadwaterError) else None for result in results]


def hold_appends(network: Network) -> asyncio.Event:
    released = asyncio.Event()

    async def hold(request: httpx.Request) -> httpx.Response:
        if request.content:
            await released.wait()
        return await network.deliver(request)

    network.fault = hold
    return released


async def test_a_burst_shares_requests_and_a_producer(watched: AsyncHeadwater, network: Network, name: str) -> None:
    await watched.create(name)
    network.fault = network.lose_every_other_response
    messages = [[number] for number in range(10_500)]
    calls = [asyncio.create_task(watched.append(name, message)) for message in messages]
    await watched.stop(name)
    await asyncio.gather(*calls)
    assert await stored(watched, name) == (messages, "stopped")
    assert len({(request.headers["Producer-Id"], request.content) for request in network.appends()}) == 1
    assert not watched._appends._queues


async def test_without_batches_each_call_has_a_request(url: str, network: Network, name: str) -> None:
    async with AsyncHeadwater(url, token=TOKEN, http=httpx.AsyncClient(transport=network), batch_delay=None) as streams:
        await streams.create(name)
        await asyncio.gather(*(streams.append(name, number) for number in range(10)), streams.stop(name))
        assert await stored(streams, name) == (list(range(10)), "stopped")
    assert len(network.appends()) == 10


async def test_a_shared_request_is_bounded(watched: AsyncHeadwater, network: Network, name: str) -> None:
    await watched.create(name)
    messages = [str(index).ljust(size) for index, size in enumerate([1, 200_000, 200_000, 200_000, 600_000, 1])]
    await asyncio.gather(*(watched.append(name, message) for message in messages))
    assert (await watched.history(name)).messages == messages
    assert [len(json.loads(request.content)) for request in network.appends()] == [3, 1, 1, 1]


async def test_all_spellings_of_a_name_have_one_order(streams: AsyncHeadwater, name: str) -> None:
    names = [f"{name}/~é", f"{name}/%7e%c3%a9", f"{name[1:]}/%7Eé"]
    await streams.create(names[0])
    await asyncio.gather(*(streams.append(names[number % 3], number) for number in range(9)))
    assert (await streams.history(names[0])).messages == list(range(9))


async def test_a_refused_message_fails_only_its_call(watched: AsyncHeadwater, network: Network, name: str) -> None:
    async def limit_size(request: httpx.Request) -> httpx.Response:
        return httpx.Response(413) if b"large" in request.content else await network.deliver(request)

    network.fault = limit_size
    await watched.create(name)
    codes = await codes_of(*(watched.append(name, message) for message in [0, TOO_DEEP, 1, {1}, 2, "large", 3]))
    assert codes == [None, "invalid-body", None, "invalid-message", None, "too-large", None]
    assert (await watched.history(name)).messages == [0, 1, 2, 3]


async def test_a_refusal_of_the_stream_is_not_split(watched: AsyncHeadwater, network: Network, name: str) -> None:
    assert await codes_of(*(watched.append(name, 1) for _ in range(50))) == ["not-found"] * 50
    assert len(network.appends()) == 1


async def test_an_outage_fails_the_waiting_calls_together(url: str, network: Network, name: str) -> None:
    async def refuse(request: httpx.Request) -> httpx.Response:
        raise httpx.ConnectError("the test refused the connection")

    http = httpx.AsyncClient(transport=network)
    async with AsyncHeadwater(url, token=TOKEN, http=http, batch_delay=None, retry_for=0) as streams:
        await streams.create(name)
        network.fault = refuse
        assert await codes_of(*(streams.append(name, 1) for _ in range(50))) == ["unreachable"] * 50
        assert len(network.appends()) == 2
        network.fault = network.deliver
        await streams.append(name, 2)
        assert (await streams.history(name)).messages == [2]


async def test_a_cancel_affects_only_its_call(watched: AsyncHeadwater, network: Network, name: str) -> None:
    await watched.create(name)
    released = hold_appends(network)
    sent = [asyncio.create_task(watched.append(name, number)) for number in range(2)]
    await until(network.appends)
    waiting = [asyncio.create_task(watched.append(name, number)) for number in range(2, 5)]
    stop = asyncio.create_task(watched.stop(name))
    last = asyncio.create_task(watched.append(name, 5))
    await asyncio.sleep(0)
    for call in (sent[0], waiting[0], stop):
        call.cancel()
    await asyncio.wait([sent[0], waiting[0], stop])
    released.set()
    await asyncio.gather(sent[1], *waiting[1:], last)
    history = await watched.history(name)
    assert (history.messages, history.reason) == ([0, 1, 3, 4, 5], None)


async def test_a_request_ends_with_its_last_caller(watched: AsyncHeadwater, network: Network, name: str) -> None:
    await watched.create(name)
    hold_appends(network)
    call = asyncio.create_task(watched.append(name, "late"))
    await until(network.appends)
    network.fault = network.deliver
    call.cancel()
    await watched.append(name, "next")
    assert (await network.deliver(network.appends()[0])).status_code == 403
    assert (await watched.history(name)).messages == ["next"]


@pytest.mark.parametrize(("method", "code"), [("stop", "closed"), ("delete", "not-found")])
async def test_an_ending_takes_its_place(streams: AsyncHeadwater, name: str, method: str, code: str) -> None:
    await streams.create(name)
    calls = [streams.append(name, 0), streams.append(name, 1), getattr(streams, method)(name), streams.append(name, 2)]
    assert await codes_of(*calls) == [None, None, None, code]


async def test_a_write_follows_earlier_appends(streams: AsyncHeadwater, name: str) -> None:
    await streams.create(name)
    messages = [str(number).ljust(300_000) for number in range(4)]
    calls = [asyncio.create_task(streams.append(name, message)) for message in messages]
    await asyncio.gather(*calls, streams.write(name, source("last"), close_after=None))
    assert await stored(streams, name) == ([*messages, "last"], "completed")


async def test_a_stop_waits_for_no_write_or_other_stream(watched: AsyncHeadwater, network: Network, name: str) -> None:
    await watched.create(f"{name}-2")
    released = hold_appends(network)
    reply = watched.write(name, source(1), close_after=NEVER)
    other = asyncio.create_task(watched.append(f"{name}-2", 1))
    await until(lambda: len(network.appends()) == 2)
    assert (await watched.stop(name)).reason == "stopped"
    released.set()
    await asyncio.gather(reply, other)


def test_threads_keep_their_own_orders(url: str, network: Network, name: str) -> None:
    def append_in_turn(thread: int) -> None:
        for number in range(20):
            streams.append(name, [thread, number])

    with Headwater(url, token=TOKEN, http=httpx.AsyncClient(transport=network)) as streams:
        streams.create(name)
        with ThreadPoolExecutor(8) as threads:
            list(threads.map(append_in_turn, range(8)))
        messages = streams.history(name).messages
    by_thread = sorted(messages, key=lambda message: message[0])
    assert by_thread == [[thread, number] for thread in range(8) for number in range(20)]
    assert len({request.headers["Producer-Id"] for request in network.appends()}) == 1
