"""The other calls, and what all calls share: names, tokens, retries and errors."""

import asyncio
import pickle
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from datetime import UTC, datetime, timedelta

import httpx
import pytest
from headwater_client import AsyncHeadwater, HeadwaterError

from faults import NEVER, Network, fails_with, plain, source, stored
from servers import TOKEN, Cluster, reserved_port

pytestmark = pytest.mark.anyio


async def test_appends_are_exact_and_reuse_producers(watched: AsyncHeadwater, network: Network, name: str) -> None:
    network.fault = network.lose_every_other_response
    await watched.create(name)
    await watched.append(name, [1, 2])
    await watched.append(name, [1, 2])
    network.fault = network.deliver
    await asyncio.gather(*(watched.append(name, "together") for _ in range(5)))
    assert (await watched.history(name)).messages == [[1, 2], [1, 2], *["together"] * 5]
    assert len({request.headers["Producer-Id"] for request in network.appends()}) == 1
    await watched.stop(name)
    with fails_with("closed"):
        await watched.append(name, 3)


async def test_a_full_executor_does_not_delay_a_connected_client(
    url: str, name: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A new connection would wait for the lookup of the host name."""
    monkeypatch.setattr("httpcore.AsyncHTTP11Connection.has_expired", lambda _: False)
    loop = asyncio.get_running_loop()
    loop.set_default_executor(ThreadPoolExecutor(1))
    finished = threading.Event()
    async with AsyncHeadwater(url.replace("127.0.0.1", "localhost"), token=TOKEN, retry_for=0) as streams:
        await streams.create(name)
        loop.run_in_executor(None, finished.wait)
        try:
            await streams.append(name, 1)
            await streams.stop(name)
            assert await stored(streams, name) == ([1], "stopped")
        finally:
            finished.set()


async def test_history_pages_backwards_and_joins_a_read(streams: AsyncHeadwater, name: str) -> None:
    await streams.create(name)
    for number in range(5):
        await streams.append(name, number)
    last = await streams.history(name, tail=2)
    assert (last.messages, last.reason) == ([3, 4], None)
    assert (await streams.history(name, tail=2, before=last.start)).messages == [1, 2]
    await streams.append(name, 5)
    await streams.stop(name)
    assert [message async for message in streams.read(name, offset=last.offset)] == [5]


async def test_history_and_list_follow_their_pages(watched: AsyncHeadwater, network: Network, name: str) -> None:
    async def shrink_pages(request: httpx.Request) -> httpx.Response:
        request.url = request.url.copy_set_param("limit" if "__ds" in request.url.path else "max-bytes", 1)
        return await network.deliver(request)

    names = [f"{name}/a+b", f"{name}/b%20c", f"{name}/c&d"]
    for each in names:
        await watched.create(each)
    messages = ["x" * 3_000_000, "y" * 3_000_000, "z"]
    for message in messages:
        await watched.append(names[0], message)
    await watched.stop(names[0])
    network.fault = shrink_pages
    history = await watched.history(names[0])
    assert history.messages == messages
    assert history.reason == "stopped"
    assert [stream.name async for stream in watched.list(name, order="desc")] == names[::-1]
    # A listing may lag.
    while (reasons := [stream.reason async for stream in watched.list(name)]) == [None] * 3:
        await asyncio.sleep(0.1)
    assert reasons == ["stopped", None, None]


async def test_a_listing_takes_the_largest_pages(watched: AsyncHeadwater, network: Network, name: str) -> None:
    names = [f"{name}/{number:03}" for number in range(101)]
    for each in names:
        await watched.create(each)
    network.requests.clear()
    assert [stream.name async for stream in watched.list(name)] == names
    assert [request.url.params["limit"] for request in network.requests] == ["1000"]


async def test_settings_of_a_create(streams: AsyncHeadwater, name: str) -> None:
    await streams.create(name, ttl=NEVER)
    await streams.create(name, ttl=NEVER)
    with fails_with("config-mismatch"):
        await streams.write(name, source(), ttl=NEVER + 1)
    with fails_with("header"):
        await streams.write(f"{name}/zero", source(), close_after=0)
    tomorrow = datetime.now(UTC).replace(microsecond=0) + timedelta(days=1)
    with fails_with("invalid-argument"):
        await streams.create(f"{name}/expiring", expires_at=tomorrow.replace(tzinfo=None))
    await streams.write(f"{name}/expiring", source(), expires_at=tomorrow)
    headers = (await plain("HEAD", await streams.sign_url(f"{name}/expiring"))).headers
    assert datetime.fromisoformat(headers["Stream-Expires-At"]) == tomorrow
    assert headers["Headwater-Close-After"] == "30"


async def test_names_are_escaped(streams: AsyncHeadwater, name: str) -> None:
    tails = ["a b", "a?b", "a#b", "100%", "a%2Fb", "a/b", "a\\b", "日本", "a+b@c", "a\nb", "[a]|^"]
    for tail in tails:
        await streams.write(f"{name[1:]}/{tail}", source(tail))
        assert (await plain("GET", await streams.sign_url(f"{name}/{tail}"))).json() == [tail]
    listed = [(await streams.history(stream.name)).messages[0] async for stream in streams.list(f"{name}/")]
    assert sorted(listed) == sorted(tails)
    assert [stream.name async for stream in streams.list(f"{name}/日")] == [f"{name}/%E6%97%A5%E6%9C%AC"]
    for invalid in "", "/", "/a/../b", "/a/%2e%2E/b", "/a/.", "/a/__ds/trim", "\ud83d":
        with fails_with("invalid-argument"):
            await streams.delete(invalid)


async def test_a_delete_can_be_repeated(watched: AsyncHeadwater, network: Network, name: str) -> None:
    network.fault = network.lose_every_other_response
    await watched.create(name)
    await watched.delete(name)
    with fails_with("not-found") as raised:
        await watched.history(name)
    copy = pickle.loads(pickle.dumps(raised.value))
    assert (str(copy), copy.code, copy.status) == (f"cannot read {name}: the stream does not exist", "not-found", 404)


async def test_a_signed_url_can_have_a_public_base(url: str, name: str) -> None:
    async with AsyncHeadwater(f"{url}/", token=f"{TOKEN}\n", public_url="https://streams.example/v1/") as streams:
        assert (await streams.sign_url(name)).startswith(f"https://streams.example/v1{name}?")
        with fails_with("invalid-body"):
            await streams.sign_url(name, expires_in=0)


async def test_wrong_and_expired_tokens(cluster: Cluster, url: str, name: str) -> None:
    calls = []

    async def wrong() -> str:
        calls.append(1)
        return "wrong"

    for token, code in (None, "token-missing"), ("wrong", "token-invalid"), (wrong, "token-invalid"):
        async with AsyncHeadwater(url, token=token) as streams:
            with fails_with(code) as raised:
                await streams.write(name, source())
        assert ("`token`" in str(raised.value)) == (token is None)
    assert len(calls) == 2
    with fails_with("invalid-argument") as raised:
        AsyncHeadwater(url, token="secret\nvalue")
    assert "secret" not in str(raised.value)

    expiring = cluster.admin("token", "create", "--prefix=/", "--allow=create,read", "--expires=1s")
    async with AsyncHeadwater(url, token=expiring) as streams:
        with fails_with("token-expired"):
            await streams.create(name)
            await stored(streams, name)


async def test_a_token_function_may_fail_after_its_first_call(url: str, name: str) -> None:
    results = [None, "revoked", None, TOKEN]

    def token() -> str:
        result = results.pop(0)
        if result is None:
            raise ConnectionError("the issuer is down")
        return result

    async with AsyncHeadwater(url, token=token) as streams:
        with pytest.raises(ConnectionError):
            await streams.create(name)
        await asyncio.gather(streams.create(name), streams.create(name))


@pytest.mark.parametrize("wrong", ["", "localhost:4437", "ftp://a", "http://a?b", "http://a:99999", "http://u:p@a", []])
def test_a_malformed_url_fails_at_once(wrong: str | list[str]) -> None:
    with fails_with("invalid-argument"):
        AsyncHeadwater(wrong)


async def test_a_dead_node_is_left_or_reported(url: str, name: str) -> None:
    with reserved_port() as port:
        dead = f"http://127.0.0.1:{port}"
        async with AsyncHeadwater([dead, url], token=TOKEN) as streams:
            assert (await streams.write(name, source(1))).reason == "completed"
        async with AsyncHeadwater(dead, retry_for=0.2) as streams:
            with fails_with("unreachable") as raised:
                await streams.write(name, source(1)).created
            assert dead in str(raised.value)
            with fails_with("unreachable"):
                await stored(streams, name)


async def test_a_request_leaves_a_silent_node(url: str, name: str) -> None:
    async def say_nothing(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        await reader.read()
        writer.close()

    async with await asyncio.start_server(say_nothing, "127.0.0.1", 0) as server:
        silent = f"http://127.0.0.1:{server.sockets[0].getsockname()[1]}"
        async with AsyncHeadwater([silent, url], token=TOKEN, timeout=1, retry_for=NEVER) as streams:
            assert (await streams.write(name, source(1), close_after=NEVER)).reason == "completed"


@pytest.mark.parametrize(("status", "code"), [(200, "bad-response"), (302, "http-302"), (404, "http-404")])
async def test_a_web_site_is_no_server(
    watched: AsyncHeadwater, network: Network, name: str, status: int, code: str
) -> None:
    async def web_page(request: httpx.Request) -> httpx.Response:
        return httpx.Response(status, headers={"Location": "/login"}, html="<title>Welcome</title>")

    network.fault = web_page
    for call in (
        watched.write(name, source(1)),
        watched.append(name, 1),
        watched.stop(name),
        watched.delete(name),
        watched.history(name),
        watched.sign_url(name),
        anext(watched.list(name)),
        stored(watched, name),
    ):
        with fails_with(code):
            await call


async def test_retries_respect_retry_after(url: str, network: Network, name: str) -> None:
    times = []
    errors: list[HeadwaterError] = []

    async def refuse(request: httpx.Request) -> httpx.Response:
        times.append(time.monotonic())
        seconds = 1 if len(times) == 1 else NEVER
        return httpx.Response(429, headers={"Retry-After": str(seconds)}, json={"code": "rate-limited"})

    network.fault = refuse
    async with httpx.AsyncClient(transport=network) as http:
        with fails_with("rate-limited"):
            await AsyncHeadwater(url, on_retry=errors.append, http=http).create(name)
    first, second = times
    assert second - first >= 0.99
    assert [error.status for error in errors] == [429]
