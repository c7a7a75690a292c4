"""`read`."""

import asyncio
import gc
import os
from collections.abc import AsyncIterator

import httpx
import pytest
from headwater_client import AsyncHeadwater, HeadwaterError
from headwater_client._events import Batch, EventParser

from faults import NEVER, PATIENCE, Model, Network, fails_with, plain, source, stored, until
from servers import TOKEN, Cluster

pytestmark = pytest.mark.anyio


async def cut_before_control(response: httpx.Response, is_abrupt: bool) -> AsyncIterator[bytes]:
    """Passes on the first `data` event, byte by byte, without the `control` event after it."""
    received = b""
    async for chunk in response.aiter_raw():
        received += chunk
        end = received.find(b"event: control", received.find(b"event: data"))
        if end > 0:
            break
    await response.aclose()
    for byte in received[:end]:
        yield bytes([byte])
    if is_abrupt:
        raise httpx.ReadError("the test has cut the connection")


@pytest.mark.parametrize("is_abrupt", [True, False])
async def test_data_counts_only_with_its_control_event(
    watched: AsyncHeadwater, network: Network, name: str, is_abrupt: bool
) -> None:
    async def cut_once(request: httpx.Request) -> httpx.Response:
        network.fault = network.deliver
        response = await network.deliver(request)
        return httpx.Response(200, headers=response.headers, content=cut_before_control(response, is_abrupt))

    await watched.write(name, source("é", "😀"))
    network.fault = cut_once
    assert await stored(watched, name) == (["é", "😀"], "completed")
    assert [request.method for request in network.requests].count("GET") == 2


async def test_every_offset_resumes_exactly(streams: AsyncHeadwater, name: str) -> None:
    await streams.create(name)
    for number in range(4):
        await streams.append(name, number)
    reader = streams.read(name)
    offsets = [reader.offset]
    async for message in reader:
        offsets.append(reader.offset)
        if message == 3:
            await streams.append(name, 4)
            await streams.append(name, 5)
            await streams.stop(name)
    assert len(offsets) == 7
    for count, offset in enumerate(offsets):
        resumed = streams.read(name, offset=offset)
        assert [message async for message in resumed] == list(range(count, 6))
        assert resumed.reason == "stopped"


async def test_skipping_spans_batches(streams: AsyncHeadwater, name: str) -> None:
    model = Model(is_writing=True)
    reply = streams.write(name, model, close_after=NEVER)
    reader = streams.read(name, offset="-1,30")
    await reply.created
    assert await anext(aiter(reader)) == 30
    assert await anext(aiter(reader)) == 31
    model.finish.set()
    await reply


async def test_a_reader_waits_for_the_create(watched: AsyncHeadwater, network: Network, name: str) -> None:
    with fails_with("not-found"):
        await anext(aiter(watched.read(name, wait_for=0)))
    reading = asyncio.create_task(stored(watched, name))
    await until(lambda: len(network.requests) > 2)
    await watched.write(name, source(1))
    assert await reading == ([1], "completed")


async def test_a_reader_renews_its_token(cluster: Cluster, streams: AsyncHeadwater, url: str, name: str) -> None:
    tokens = [cluster.admin("token", "create", "--prefix=/", "--allow=read", "--expires=2s"), TOKEN]
    model = Model(is_writing=True)
    reply = streams.write(name, model, close_after=NEVER)
    async with AsyncHeadwater(url, token=lambda: tokens.pop(0)) as client:
        reading = asyncio.create_task(stored(client, name))
        await until(lambda: not tokens)
        model.finish.set()
        await reply
        assert await reading == await stored(streams, name)


async def test_a_reader_leaves_a_silent_connection(streams: AsyncHeadwater, url: str, name: str) -> None:
    async def fall_silent(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        writer.write(b"HTTP/1.1 200 OK\r\nContent-Type: text/event-stream\r\n\r\nevent: data\ndata: [0]\n\n")
        await reader.read()
        writer.close()

    async def shorten_the_wait(request: httpx.Request) -> None:
        assert request.extensions["timeout"]["read"] == 30
        if not errors:
            request.extensions["timeout"]["read"] = 0.2

    errors: list[HeadwaterError] = []
    await streams.write(name, source(1))
    async with (
        await asyncio.start_server(fall_silent, "127.0.0.1", 0) as server,
        httpx.AsyncClient(event_hooks={"request": [shorten_the_wait]}) as http,
    ):
        silent = f"http://127.0.0.1:{server.sockets[0].getsockname()[1]}"
        client = AsyncHeadwater([silent, url], token=TOKEN, on_retry=errors.append, http=http)
        assert await stored(client, name) == ([1], "completed")
    assert isinstance(errors[0].__cause__, httpx.ReadTimeout)


async def test_leaving_or_cancelling_closes_the_connection(
    watched: AsyncHeadwater, network: Network, name: str
) -> None:
    responses: list[httpx.Response] = []

    async def record(request: httpx.Request) -> httpx.Response:
        responses.append(await network.deliver(request))
        return responses[-1]

    await watched.create(name)
    await watched.append(name, 1)
    network.fault = record
    async for _ in watched.read(name):
        break
    await until(lambda: responses[-1].is_closed)

    reading = asyncio.create_task(stored(watched, name))
    await until(lambda: not responses[-1].is_closed)
    reading.cancel()
    with pytest.raises(asyncio.CancelledError):
        await reading
    assert responses[-1].is_closed


async def test_finished_reads_share_a_connection(
    watched: AsyncHeadwater, network: Network, name: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("headwater_client._reader._END_SECONDS", PATIENCE)
    connections: set[object] = set()

    async def record(request: httpx.Request) -> httpx.Response:
        response = await network.deliver(request)
        connections.add(response.extensions["network_stream"])
        return response

    await watched.create(name)
    await watched.append(name, 1)
    await watched.stop(name)
    network.fault = record
    for _ in range(3):
        assert await stored(watched, name) == ([1], "stopped")
    assert len(connections) == 1


@pytest.mark.parametrize("is_cut", [True, False])
async def test_the_close_ends_a_read_whose_response_does_not_end(is_cut: bool) -> None:
    async def events() -> AsyncIterator[bytes]:
        yield b'event: data\ndata:[1]\n\nevent: control\ndata:{"streamNextOffset":"1","streamClosed":true}\n\n'
        if is_cut:
            raise httpx.ReadError("the test has cut the connection")
        await asyncio.Event().wait()

    responses = [httpx.Response(200, headers={"Content-Type": "text/event-stream"}, content=events())]
    async with httpx.AsyncClient(transport=httpx.MockTransport(lambda request: responses.pop())) as http:
        assert await stored(AsyncHeadwater("http://one.test", http=http), "/a") == ([1], "completed")


async def test_a_cancel_at_any_step_of_connecting_leaves_no_socket(streams: AsyncHeadwater, name: str) -> None:
    async def count_open_files() -> int:
        gc.collect()
        await streams.history(name)
        return len(os.listdir("/dev/fd"))

    await streams.create(name)
    before = await count_open_files()

    for turns in [*range(40)] * 5:
        reading = asyncio.create_task(stored(streams, name))
        for _ in range(turns):
            await asyncio.sleep(0)
        reading.cancel()
        await asyncio.wait([reading])
    assert await count_open_files() <= before


def test_an_unfinished_read_ends_quietly_with_the_event_loop(
    url: str, name: str, caplog: pytest.LogCaptureFixture
) -> None:
    async def main() -> AsyncIterator[object]:
        async with AsyncHeadwater(url, token=TOKEN) as streams:
            await streams.create(name)
            await streams.append(name, 1)
            messages = aiter(streams.read(name))
            assert await anext(messages) == 1
            return messages

    asyncio.run(main())
    assert not caplog.records


async def test_more_readers_than_httpx_allows_do_not_block_a_write(streams: AsyncHeadwater, name: str) -> None:
    model = Model(1)
    reply = streams.write(name, model, close_after=NEVER)
    await reply.created
    readers = [aiter(streams.read(name)) for _ in range(101)]
    assert [await anext(reader) for reader in readers] == [1] * 101
    model.finish.set()
    assert (await reply).reason == "completed"


async def test_wrong_offsets_and_other_content_types(streams: AsyncHeadwater, url: str, name: str) -> None:
    for offset in "", ",1", "-1,", "-1,-1":
        with fails_with("invalid-argument"):
            streams.read(name, offset=offset)
    await plain("PUT", url + name, {"Content-Type": "text/plain", "Authorization": f"Bearer {TOKEN}"}, "text")
    with fails_with("offset"):
        await anext(aiter(streams.read(name, offset="17")))
    with fails_with("bad-response"):
        await streams.history(name)
    with fails_with("bad-response"):
        await stored(streams, name)


async def test_a_reader_outwaits_its_clients_late_create(watched: AsyncHeadwater, network: Network, name: str) -> None:
    async def delay_create(request: httpx.Request) -> httpx.Response:
        if request.method == "PUT":
            await until(lambda: len(network.requests) > 3)
        return await network.deliver(request)

    network.fault = delay_create
    reply = watched.write(name, source(1))
    assert [message async for message in watched.read(name, wait_for=0.01)] == [1]
    await reply
    with fails_with("not-found"):
        await anext(aiter(watched.read(f"{name}/other", wait_for=0.01)))


@pytest.mark.parametrize("newline", ["\n", "\r\n", "\r"])
def test_events_may_be_cut_anywhere(newline: str) -> None:
    text = (
        ': comment\n\nevent: data\ndata:["é\u2028😀",\ndata: 1]\n\nevent:data\ndata:[[2]]\n\n'
        'event: control\ndata:{"streamNextOffset":"7"}\nid:7\n\nevent: data\ndata:[3]\n\n'
    )
    body = text.replace("\n", newline).encode()
    response = httpx.Response(200, headers={"Content-Type": "text/event-stream"})
    for size in range(1, len(body) + 1):
        parser = EventParser("read", response)
        batches = [batch for start in range(0, len(body), size) for batch in parser.feed(body[start : start + size])]
        assert batches == [Batch(["é\u2028😀", 1, [2]], "7", None, None)]
