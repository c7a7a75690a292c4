"""`write` and `stop`."""

import asyncio
import gc
import json
from collections.abc import AsyncIterable, AsyncIterator

import httpx
import pytest
from headwater_client import AsyncHeadwater

from faults import NEVER, Model, Network, fails_with, first_message, source, stored, until
from servers import TOKEN, Cluster

pytestmark = pytest.mark.anyio

AWKWARD = [[1, 2], [], [[]], None, "", "a\u2028b\u2029c\x85d\x0b\r\n\ndata: e", "\ud83d", "😀", 2**70, {"a": [0.1]}]


async def test_each_value_is_one_message(streams: AsyncHeadwater, name: str) -> None:
    assert (await streams.write(name, source(*AWKWARD))).reason == "completed"
    assert await stored(streams, name) == (AWKWARD, "completed")


async def test_an_empty_reply_is_closed(streams: AsyncHeadwater, name: str) -> None:
    assert (await streams.write(name, source())).reason == "completed"
    assert await stored(streams, name) == ([], "completed")


async def test_lost_responses_store_nothing_twice(watched: AsyncHeadwater, network: Network, name: str) -> None:
    network.fault = network.lose_every_other_response
    model = Model(is_writing=True)
    reply = watched.write(name, model, close_after=NEVER)
    await until(lambda: len(network.appends()) > 6)
    model.finish.set()
    assert (await reply).reason == "completed"

    attempts: dict[str, set[bytes]] = {}
    for request in network.appends():
        attempts.setdefault(request.headers["Producer-Seq"], set()).add(request.content)
    assert all(len(bodies) == 1 for bodies in attempts.values())
    sent = [message for [body] in attempts.values() for message in json.loads(body or "[]")]
    network.fault = network.deliver
    assert await stored(watched, name) == (list(range(len(sent))), "completed")


@pytest.mark.parametrize("messages", [[], [1]])
async def test_a_lost_response_to_the_close_is_no_stop(
    watched: AsyncHeadwater, network: Network, name: str, messages: list[int]
) -> None:
    network.fault = network.lose_every_other_response
    assert (await watched.write(name, source(*messages))).reason == "completed"


async def test_messages_gather_within_a_bound(watched: AsyncHeadwater, network: Network, name: str) -> None:
    release = asyncio.Event()
    pulled = []

    async def hold_appends(request: httpx.Request) -> httpx.Response:
        if request.method == "POST":
            await release.wait()
        return await network.deliver(request)

    async def large() -> AsyncIterator[str]:
        for number in range(30):
            pulled.append(number)
            yield f"{number:0100000}"

    network.fault = hold_appends
    reply = watched.write(name, large(), close_after=NEVER)
    await until(lambda: len(pulled) >= 7)
    await asyncio.sleep(0.1)
    assert len(pulled) <= 11
    release.set()
    await reply
    sizes = [len(json.loads(request.content or "[]")) for request in network.appends()]
    assert max(sizes) == 5
    assert [int(message[-2:]) for message in (await stored(watched, name))[0]] == list(range(30))


@pytest.mark.parametrize("is_writing", [True, False])
async def test_a_stop_aborts_the_source(streams: AsyncHeadwater, name: str, is_writing: bool) -> None:
    model = Model("first", is_writing=is_writing)
    reply = streams.write(name, model, close_after=NEVER)
    await first_message(streams, name)
    assert (await streams.stop(name)).reason == "stopped"
    assert (await reply).reason == "stopped"
    assert model.was_aborted
    messages, reason = await stored(streams, name)
    assert (messages, reason) == (["first", *range(len(messages) - 1)], "stopped")


async def test_a_source_that_ignores_a_stop_ends_anyway(streams: AsyncHeadwater, name: str) -> None:
    async def stubborn() -> AsyncIterator[int]:
        yield 1
        while True:
            try:
                await asyncio.sleep(NEVER)
            except asyncio.CancelledError:
                yield 2

    reply = streams.write(name, stubborn(), close_after=NEVER)
    await first_message(streams, name)
    await streams.stop(name)
    assert (await reply).reason == "stopped"
    assert await stored(streams, name) == ([1], "stopped")


async def test_a_stop_before_the_write_or_after_its_end(streams: AsyncHeadwater, name: str) -> None:
    with fails_with("not-found"):
        await streams.stop(name)
    await streams.create(name)
    await streams.stop(name)
    model = Model()
    assert (await streams.write(name, model)).reason == "stopped"
    assert not model.has_started

    await streams.write(f"{name}/done", source(1))
    assert (await streams.stop(f"{name}/done")).reason == "completed"


async def test_a_silent_source_is_renewed(watched: AsyncHeadwater, network: Network, name: str) -> None:
    model = Model()
    reply = watched.write(name, model, close_after=NEVER)
    await until(lambda: len(network.renewals()) == 2)
    model.finish.set()
    assert (await reply).reason == "completed"
    assert network.requests[0].headers["Headwater-Close-After"] == str(NEVER)
    assert "HEAD" not in [request.method for request in network.requests]


async def test_a_writer_that_is_cut_off_learns_of_the_close(
    streams: AsyncHeadwater, watched: AsyncHeadwater, network: Network, name: str
) -> None:
    async def only_create(request: httpx.Request) -> httpx.Response:
        if request.method != "PUT":
            raise httpx.ConnectError("the test has cut the network")
        return await network.deliver(request)

    network.fault = only_create
    model = Model("lost")
    reply = watched.write(name, model, close_after=1)
    assert await stored(streams, name) == ([], "abandoned")
    network.fault = network.deliver
    assert (await reply).reason == "abandoned"
    assert model.was_aborted


async def test_an_error_of_the_source_fails_the_reply(streams: AsyncHeadwater, name: str) -> None:
    with pytest.raises(KeyError, match="the model"):
        await streams.write(name, source(1, 2, error=KeyError("the model")))
    assert await stored(streams, name) == ([1, 2], "failed")

    with pytest.raises(RuntimeError, match="the source was cancelled"):
        await streams.write(f"{name}/cancelled", source(1, error=asyncio.CancelledError()))
    assert await stored(streams, f"{name}/cancelled") == ([1], "failed")


async def test_an_error_that_nobody_awaits_is_reported(url: str, name: str) -> None:
    reported: list[dict[str, object]] = []
    asyncio.get_running_loop().set_exception_handler(lambda _, context: reported.append(context))
    async with AsyncHeadwater(url, token=TOKEN) as streams:
        await streams.write(name, source(error=KeyError("the model"))).created
        while not reported:
            await asyncio.sleep(0.05)
            gc.collect()
    assert isinstance(reported[0]["exception"], KeyError)


@pytest.mark.parametrize("code", ["invalid-message", "too-large"])
async def test_a_bad_message_fails_the_reply(streams: AsyncHeadwater, name: str, code: str) -> None:
    bad = [float("nan"), {"a": float("inf")}, b"bytes"] if code == "invalid-message" else ["x" * (32 << 20)]
    for number, message in enumerate(bad):
        model = Model(1, message, 2)
        with fails_with(code):
            await streams.write(f"{name}/{number}", model)
        assert model.was_aborted
        assert await stored(streams, f"{name}/{number}") == ([1], "failed")


async def test_a_refused_batch_fails_the_reply(streams: AsyncHeadwater, name: str) -> None:
    model = Model(json.loads("[" * 200 + "]" * 200))
    with fails_with("invalid-body"):
        await streams.write(name, model)
    assert model.was_aborted
    assert await stored(streams, name) == ([], "failed")


async def test_a_second_write_changes_nothing(streams: AsyncHeadwater, name: str) -> None:
    first = Model("first")
    reply = streams.write(name, first, close_after=NEVER)
    await first_message(streams, name)
    for second in Model("second"), source():
        with fails_with("already-written"):
            await streams.write(name, second, close_after=NEVER)
    with pytest.raises(KeyError):
        await streams.write(name, source(error=KeyError()), close_after=NEVER)
    first.finish.set()
    assert (await reply).reason == "completed"

    late = streams.write(name, source("late"), close_after=NEVER)
    with fails_with("already-written"):
        await late.created
    assert await stored(streams, name) == (["first"], "completed")


@pytest.mark.parametrize("is_writing", [True, False])
async def test_a_delete_ends_the_writer_and_the_reader(streams: AsyncHeadwater, name: str, is_writing: bool) -> None:
    model = Model("first", is_writing=is_writing)
    reply = streams.write(name, model, close_after=NEVER)
    with fails_with("not-found"):
        async for message in streams.read(name, wait_for=NEVER):
            if message == "first":
                await streams.delete(name)
    with fails_with("not-found"):
        await reply
    assert model.was_aborted


async def test_a_writer_leaves_a_recreated_stream_alone(
    streams: AsyncHeadwater, watched: AsyncHeadwater, network: Network, name: str
) -> None:
    async def recreate(request: httpx.Request) -> httpx.Response:
        if request.headers.get("Producer-Seq") == "1":
            await streams.delete(name)
            await streams.create(name)
        return await network.deliver(request)

    network.fault = recreate
    with fails_with("deleted"):
        await watched.write(name, Model(is_writing=True), close_after=NEVER)
    history = await streams.history(name)
    assert (history.messages, history.reason) == ([], None)


@pytest.mark.parametrize("first_request", ["append", "renew", "close", "cancel"])
async def test_no_first_request_reaches_a_recreated_stream(
    streams: AsyncHeadwater, watched: AsyncHeadwater, network: Network, name: str, first_request: str
) -> None:
    """Two writes, so that they can share batches."""
    replaced = asyncio.Event()

    async def hold(request: httpx.Request) -> httpx.Response:
        if request.method != "PUT":
            await replaced.wait()
        return await network.deliver(request)

    def new_source() -> AsyncIterable[object]:
        if first_request == "close":
            return source()
        return Model(1) if first_request == "append" else Model()

    network.fault = hold
    replies = {stream: watched.write(stream, new_source(), close_after=NEVER) for stream in (f"{name}/1", f"{name}/2")}
    for stream, reply in replies.items():
        await reply.created
        await streams.delete(stream)
        await streams.create(stream)
        if first_request == "cancel":
            reply.cancel()
    replaced.set()

    for stream, reply in replies.items():
        with pytest.raises(asyncio.CancelledError) if first_request == "cancel" else fails_with("deleted"):
            await reply
        history = await streams.history(stream)
        assert (history.messages, history.reason) == ([], None)


async def test_a_writer_continues_after_the_append_of_another(
    streams: AsyncHeadwater, watched: AsyncHeadwater, network: Network, name: str
) -> None:
    model = Model()
    reply = watched.write(name, model, close_after=NEVER)
    await reply.created
    await streams.append(name, "other")
    earlier = len(network.renewals())
    await until(lambda: len(network.renewals()) >= earlier + 2)
    model.finish.set()
    await reply
    assert await stored(streams, name) == (["other"], "completed")


async def test_cancelling_during_a_request_fails_the_reply(
    watched: AsyncHeadwater, network: Network, name: str
) -> None:
    is_stored = asyncio.Event()

    async def hang_once(request: httpx.Request) -> httpx.Response:
        response = await network.deliver(request)
        if request.method == "POST" and not is_stored.is_set():
            await response.aclose()
            is_stored.set()
            await asyncio.sleep(NEVER)
        return response

    network.fault = hang_once
    model = Model(1, 2, 3)
    waiter = asyncio.ensure_future(watched.write(name, model))
    await is_stored.wait()
    waiter.cancel()
    with pytest.raises(asyncio.CancelledError):
        await waiter
    assert model.was_aborted
    assert await stored(watched, name) == ([1, 2, 3], "failed")


async def test_closing_the_client_fails_its_replies(streams: AsyncHeadwater, url: str, name: str) -> None:
    async with AsyncHeadwater(url, token=TOKEN) as client:
        client.write(name, Model(1))
        await first_message(streams, name)
    assert await stored(streams, name) == ([1], "failed")


async def test_a_token_without_read_can_write(cluster: Cluster, url: str, name: str) -> None:
    token = cluster.admin("token", "create", "--prefix=/replies/", "--allow=create,append")
    async with AsyncHeadwater(url, token=token) as streams:
        assert (await streams.write(name, source(1))).reason == "completed"
        model = Model()
        with fails_with("forbidden"):
            await streams.write("/elsewhere", model).created
        assert not model.has_started
