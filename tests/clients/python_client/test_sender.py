"""When the client sends batches, and what it does if they fail. The server is a mock."""

import asyncio
import json
from collections import defaultdict
from collections.abc import AsyncIterator, Callable
from contextvars import ContextVar
from typing import Any

import httpx
import pytest
from headwater_client import AsyncHeadwater, Headwater, HeadwaterError

from faults import MOVES_THE_CLOCK, NEVER, PATIENCE, Fault, Model, fails_with, until

pytestmark = pytest.mark.anyio

ROUTE = "__ds/appends"
RESULTS = {"Content-Type": "application/x-ndjson"}
NAMES = ["/chat/a", "/chat/b", "/chat/c"]


class Server:
    def __init__(self) -> None:
        self.singles: list[httpx.Request] = []
        self.batches: list[httpx.Request] = []
        self.messages: defaultdict[str, list[object]] = defaultdict(list)
        self.route: Fault = self.stream_results
        # By stream: what its entries get instead of being stored, and what all its appends wait for.
        self.results: dict[str, dict[str, Any]] = {}
        self.stalls: dict[str, asyncio.Event] = {}
        self._seen: set[tuple[str, ...]] = set()

    def client(self, url: str | list[str] = "http://one.test", **options: Any) -> AsyncHeadwater:
        http = httpx.AsyncClient(transport=httpx.MockTransport(self._respond))
        return AsyncHeadwater(url, http=http, timeout=NEVER, **options)

    async def stream_results(self, request: httpx.Request) -> httpx.Response:
        return httpx.Response(200, headers=RESULTS, content=self._lines(request))

    async def buffer_results(self, request: httpx.Request) -> httpx.Response:
        return httpx.Response(200, headers=RESULTS, content=b"".join([part async for part in self._lines(request)]))

    async def _respond(self, request: httpx.Request) -> httpx.Response:
        if request.method == "PUT":
            return httpx.Response(201, headers={"Stream-Next-Offset": "0"})
        if request.url.path.endswith(ROUTE):
            self.batches.append(request)
            return await self.route(request)
        self.singles.append(request)
        headers = await self._store(request.url.path, dict(request.headers), json.loads(request.content or "[]"))
        return httpx.Response(204, headers=headers)

    async def _lines(self, request: httpx.Request) -> AsyncIterator[bytes]:
        for index, entry in reversed(list(enumerate(entries(request)))):
            name = request.url.path.removesuffix(ROUTE) + entry["stream"]
            result = self.results.get(name)
            if result is None:
                headers = await self._store(name, entry.get("headers", {}), entry.get("json", []))
                result = {"status": 204, "headers": headers}
            line = json.dumps({"index": index} | result).encode() + b"\n"
            yield line[:5]
            yield line[5:]

    async def _store(self, name: str, headers: dict[str, str], messages: list[object]) -> dict[str, str]:
        if name in self.stalls:
            await self.stalls[name].wait()
        key = (name, *(headers.get(f"producer-{part}", "") for part in ("id", "epoch", "seq")))
        if key not in self._seen:
            self._seen.add(key)
            self.messages[name] += messages
        return {header: value for header, value in headers.items() if "close" in header}


class Source(asyncio.Queue[int | None]):
    async def __aiter__(self) -> AsyncIterator[int]:
        while (message := await self.get()) is not None:
            yield message


@pytest.fixture
async def server(monkeypatch: pytest.MonkeyPatch) -> Server:
    """Time has no effect, unless a test sets one of these."""
    monkeypatch.setattr("headwater_client._sender._SLOW_SECONDS", NEVER)
    monkeypatch.setattr("headwater_client._sender._APART_SECONDS", NEVER)
    monkeypatch.setattr("headwater_client._sender._FIRST_PAUSE", NEVER)
    monkeypatch.setattr("headwater_client._sender._MAX_PAUSE", NEVER)
    monkeypatch.setattr("headwater_client._writer._RENEW_INTERVAL", NEVER)
    return Server()


def entries(batch: httpx.Request) -> list[dict[str, Any]]:
    return [json.loads(line) for line in batch.content.splitlines()]


async def append_to_all(streams: AsyncHeadwater, message: object, names: list[str] = NAMES) -> None:
    async with asyncio.timeout(PATIENCE):
        await asyncio.gather(*(streams.append(name, message) for name in names))


async def settle() -> None:
    """Lets everything happen that waits for no timer."""
    for _ in range(100):
        await asyncio.sleep(0)


async def produce(message: int | None, *sources: Source) -> None:
    for source in sources:
        source.put_nowait(message)
    await settle()


def start_replies(streams: AsyncHeadwater) -> list[Source]:
    sources = [Source() for _ in NAMES]
    for name, source in zip(NAMES, sources, strict=True):
        streams.write(name, source, close_after=None)
    return sources


async def test_a_lone_reply_is_not_delayed(server: Server) -> None:
    async with server.client(batch_delay=NEVER) as streams:
        source, *_ = start_replies(streams)
        for number in range(5):
            await produce(number, source)
        assert [json.loads(request.content) for request in server.singles] == [[0], [1], [2], [3], [4]]
        assert not server.batches


async def test_only_the_middle_of_a_reply_is_gathered(server: Server) -> None:
    async with server.client(batch_delay=NEVER) as streams:
        first, second, late = start_replies(streams)
        for number in range(4):
            await produce(number, first, second)
        await produce(0, late)
        assert server.messages == {"/chat/a": [0, 1], "/chat/b": [0, 1], "/chat/c": [0]}
        for number in range(3):
            await append_to_all(streams, number, ["/log"])
            await append_to_all(streams, number, ["/log/a", "/log/b"])
        await produce(None, first)
        assert server.singles[-1].content == b"[2,3]"
        assert "Stream-Closed" in server.singles[-1].headers
    assert server.messages["/chat/b"] == [0, 1, 2, 3]


@MOVES_THE_CLOCK
async def test_messages_join_an_entry_until_it_is_sent(server: Server, monkeypatch: pytest.MonkeyPatch) -> None:
    loop = asyncio.get_running_loop()
    clock = loop.time
    async with server.client(batch_delay=NEVER / 2) as streams:
        sources = start_replies(streams)
        for number in range(5):
            await produce(number, *sources)
        with monkeypatch.context() as patch:
            patch.setattr(loop, "time", lambda: clock() + NEVER / 2)
            await settle()
        assert [entry["json"] for entry in entries(server.batches[-1])] == [[2, 3, 4]] * 3
        assert not server.singles


async def test_quiet_replies_renew_together(server: Server, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("headwater_client._writer._RENEW_INTERVAL", 0.1)
    names = [f"/chat/{number}" for number in range(10)]
    async with server.client() as streams:
        for name in names:
            await streams.write(name, Model()).created
            await asyncio.sleep(0.002)
        await until(lambda: server.batches)
        assert all(entry.keys() == {"stream", "renew"} for entry in entries(server.batches[0]))


@pytest.mark.parametrize(
    ("names", "root", "relative"),
    [
        (["/t/chat/ab", "/t/chat/ac"], "/t/chat/", ["ab", "ac"]),
        (["/t/a", "/t/a/b"], "/t/", ["a", "a/b"]),
        (["/ta/x", '/tb/"\\ é'], "/", ["ta/x", "tb/%22%5C%20%C3%A9"]),
        (["/t/a", "/t//b", "/t/", "/t/c"], "/t/", ["a", "c"]),
    ],
)
async def test_the_root_is_the_shared_directory(server: Server, names: list[str], root: str, relative: object) -> None:
    await append_to_all(server.client("http://one.test/base"), 1, names)
    [batch] = server.batches
    assert batch.url.path == f"/base{root}{ROUTE}"
    assert [entry["stream"] for entry in entries(batch)] == relative
    assert len(server.singles) == len(names) - 2


@pytest.mark.parametrize(("count", "size", "batches"), [(1002, 1, 2), (20, 60_000, 2), (3, 70_000, 0)])
async def test_batches_stay_within_the_limits(server: Server, count: int, size: int, batches: int) -> None:
    names = [f"/{number}" for number in range(count)]
    await append_to_all(server.client(), "x" * size, names)
    assert server.messages == {name: ["x" * size] for name in names}
    assert len(server.batches) == batches
    assert all(len(entries(batch)) <= 1000 and len(batch.content) <= 1 << 20 for batch in server.batches)


async def test_batches_can_be_turned_off(server: Server) -> None:
    await append_to_all(server.client(batch_delay=None), 1)
    assert (len(server.singles), len(server.batches)) == (3, 0)


@pytest.mark.parametrize("client", [AsyncHeadwater, Headwater])
@pytest.mark.parametrize("delay", [-1, float("nan"), float("inf"), "1"])
def test_an_invalid_delay_is_refused(client: Callable[..., object], delay: object) -> None:
    with fails_with("invalid-argument"):
        client("http://one.test", batch_delay=delay)


@pytest.mark.parametrize(
    "refusal",
    [
        *(httpx.Response(status) for status in (204, 400, 401, 403, 404, 405, 413, 429, 501, 502)),
        httpx.Response(302, headers={"Location": "/login"}),
        httpx.Response(200, html="<p>Welcome</p>"),
        httpx.Response(200, headers=RESULTS, content=b"[]\n"),
        httpx.Response(200, headers=RESULTS, content=b'{"index":-1,"status":204}\n'),
        httpx.Response(200, headers=RESULTS, content=b'{"index":3,"status":204}\n'),
        httpx.ReadError("reset"),
        LookupError("a custom transport knows no such route"),
    ],
    ids=repr,
)
async def test_a_refused_route_costs_no_retry(server: Server, refusal: httpx.Response | Exception) -> None:
    async def refuse(request: httpx.Request) -> httpx.Response:
        if isinstance(refusal, Exception):
            raise refusal
        return refusal

    server.route = refuse
    streams = server.client(retry_for=0)
    await append_to_all(streams, 1)
    await append_to_all(streams, 2)
    assert server.messages == {name: [1, 2] for name in NAMES}
    assert len(server.batches) == 1


async def test_the_route_is_tried_again(server: Server, monkeypatch: pytest.MonkeyPatch) -> None:
    async def refuse_once(request: httpx.Request) -> httpx.Response:
        server.route = server.stream_results
        return httpx.Response(404)

    monkeypatch.setattr("headwater_client._sender._FIRST_PAUSE", 0)
    monkeypatch.setattr("headwater_client._sender._MAX_PAUSE", 0.01)
    server.route = refuse_once
    streams = server.client()
    await append_to_all(streams, 1)
    await asyncio.sleep(0.02)
    await append_to_all(streams, 2)
    assert (len(server.singles), len(server.batches)) == (3, 2)


async def test_an_entry_without_a_result_is_repeated(server: Server) -> None:
    async def cut(request: httpx.Request) -> httpx.Response:
        return httpx.Response(200, headers=RESULTS, content=(await server.buffer_results(request)).content[:-5])

    server.route = cut
    await append_to_all(server.client(), 1)
    assert [request.url.path for request in server.singles] == ["/chat/a"]
    assert server.messages == {name: [1] for name in NAMES}


async def test_a_result_counts_as_a_first_attempt(server: Server) -> None:
    server.results = {
        "/chat/a": {"status": 503, "problem": {"code": "unavailable"}},
        "/chat/b": {"status": 413, "problem": {"code": "too-large"}},
        "/chat/c": {"status": 429, "headers": {"retry-after": str(NEVER)}, "problem": {"code": "rate-limited"}},
    }
    retried: list[HeadwaterError] = []
    streams = server.client(["http://one.test", "http://two.test"], on_retry=retried.append)
    outcomes = await asyncio.gather(*(streams.append(name, 1) for name in NAMES), return_exceptions=True)
    assert [getattr(outcome, "code", outcome) for outcome in outcomes] == [None, "too-large", "rate-limited"]
    assert [error.code for error in retried] == ["unavailable"]
    assert [request.url for request in server.singles] == ["http://two.test/chat/a"]


async def test_a_proxy_may_route_a_stream_elsewhere(server: Server) -> None:
    server.results["/chat/a"] = {"status": 404, "problem": {"code": "not-found"}}
    streams = server.client()
    await append_to_all(streams, 1)
    await append_to_all(streams, 2)
    assert server.messages == {name: [1, 2] for name in NAMES}
    assert [entry["stream"] for entry in entries(server.batches[1])] == ["b", "c"]


async def test_an_unexpected_error_is_logged_once(
    server: Server, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    async def fail(request: httpx.Request) -> httpx.Response:
        raise LookupError("no such route")

    monkeypatch.setattr("headwater_client._sender._MAX_PAUSE", 0)
    server.route = fail
    streams = server.client()
    for number in range(3):
        await append_to_all(streams, number)
    assert len(server.batches) == 3
    [warning] = caplog.messages
    assert warning.endswith("LookupError: no such route")


async def test_a_stalled_stream_holds_up_no_other(server: Server) -> None:
    server.stalls["/chat/a"] = asyncio.Event()
    async with server.client(batch_delay=0) as streams:
        sources = start_replies(streams)
        for number in range(3):
            await produce(number, *sources)
        assert server.messages == {"/chat/b": [0, 1, 2], "/chat/c": [0, 1, 2]}
        assert [len(entries(batch)) for batch in server.batches] == [3, 2, 2]
        server.stalls["/chat/a"].set()
    assert server.messages["/chat/a"] == [0, 1, 2]


@MOVES_THE_CLOCK
async def test_a_slow_stream_is_kept_apart(server: Server, monkeypatch: pytest.MonkeyPatch) -> None:
    loop = asyncio.get_running_loop()
    clock = loop.time
    skipped = 0
    server.route = server.buffer_results
    server.stalls["/chat/a"] = asyncio.Event()
    monkeypatch.setattr("headwater_client._sender._FIRST_PAUSE", 0)
    monkeypatch.setattr(loop, "time", lambda: clock() + skipped)
    streams = server.client()
    calls = [asyncio.create_task(streams.append(name, 1)) for name in NAMES]
    await settle()
    # The time of the batch runs out.
    skipped += NEVER
    await settle()
    calls += [asyncio.create_task(streams.append(name, 2)) for name in NAMES]
    await settle()
    assert [call.done() for call in calls] == [False, True, True] * 2
    assert [entry["stream"] for entry in entries(server.batches[-1])] == ["b", "c"]
    server.stalls["/chat/a"].set()
    await asyncio.gather(*calls)
    assert server.messages == {name: [1, 2] for name in NAMES}


async def test_a_cancelled_call_leaves_its_batch_running(server: Server) -> None:
    server.stalls["/chat/c"] = asyncio.Event()
    streams = server.client()
    first, *others = [asyncio.create_task(streams.append(name, 1)) for name in NAMES]
    await settle()
    first.cancel()
    server.stalls["/chat/c"].set()
    await asyncio.gather(*others)
    assert first.cancelled()
    assert not server.singles


async def test_closing_the_client_ends_a_batch(server: Server) -> None:
    server.stalls["/chat/c"] = asyncio.Event()
    async with server.client() as streams:
        calls = asyncio.gather(*(streams.append(name, 1) for name in NAMES), return_exceptions=True)
        await settle()
    assert [str(error) for error in await calls] == ["cannot send a request: the client is closed"] * 3


async def test_only_the_token_function_sees_a_callers_context(server: Server) -> None:
    user = ContextVar("user", default="nobody")
    seen = []

    async def watch(request: httpx.Request) -> httpx.Response:
        seen.append((user.get(), request.headers["Authorization"]))
        return await server.stream_results(request)

    server.route = watch
    streams = server.client(token=user.get)
    user.set("caller")
    await append_to_all(streams, 1)
    await append_to_all(streams, 2)
    assert seen == [("nobody", "Bearer caller")]
