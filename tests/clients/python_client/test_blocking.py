"""The blocking client. It shares its logic with the asynchronous one, so these tests are about threads."""

import asyncio
import itertools
import os
import subprocess
import sys
import threading
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import httpx
import pytest
from headwater_client import Headwater

from faults import NEVER, PATIENCE, Network, fails_with
from servers import PACKAGE, TOKEN

# A fork, threads that outlive the main thread, and an exit without `close`.
SCRIPT = """
import os, sys, threading
from headwater_client import Headwater

url, token, name = sys.argv[1:]
streams = Headwater(url, token=lambda: token)
streams.create(name)
streams.append(name, "before")
child = os.fork()
streams.append(name, "child" if child == 0 else "parent")
if child == 0:
    sys.exit()
assert os.waitpid(child, 0)[1] == 0

def late():
    threading.main_thread().join()
    Headwater(url, token=lambda: token).append(name, "late")
    yield 1

streams.start_write(f"{name}/reply", late())
"""


@pytest.fixture
def client(url: str) -> Iterator[Headwater]:
    with Headwater(url, token=lambda: TOKEN) as client:
        yield client


def stored(client: Headwater, name: str) -> tuple[list[Any], str | None]:
    reader = client.read(name, wait_for=PATIENCE)
    return list(reader), reader.reason


def test_every_call_works(client: Headwater, name: str) -> None:
    assert client.write(name, [1, [2], None]).reason == "completed"
    assert stored(client, name) == ([1, [2], None], "completed")
    reader = client.read(name)
    assert next(iter(reader)) == 1
    assert list(client.read(name, offset=reader.offset)) == list(reader) == [[2], None]
    assert client.stop(name).reason == "completed"
    assert client.sign_url(name, expires_in=60).partition("?")[0].endswith(name)
    client.create(f"{name}/log", ttl=NEVER)
    client.append(f"{name}/log", 1)
    client.append(f"{name}/log", 2)
    page = client.history(f"{name}/log", tail=1)
    assert client.history(f"{name}/log", tail=1, before=page.start).messages == [1]
    client.delete(name)
    assert [stream.name for stream in client.list(name, order="desc")] == [f"{name}/log"]
    with fails_with("not-found"):
        client.history(name)


def test_a_listing_fetches_each_page_when_it_is_needed(url: str, network: Network, name: str) -> None:
    async def shrink_pages(request: httpx.Request) -> httpx.Response:
        request.url = request.url.copy_set_param("limit", 2)
        return await network.deliver(request)

    names = [f"{name}/{number}" for number in range(5)]
    with Headwater(url, token=TOKEN, http=httpx.AsyncClient(transport=network)) as client:
        for each in names:
            client.create(each)
        network.requests.clear()
        network.fault = shrink_pages
        listed = [(stream.name, len(network.requests)) for stream in client.list(name)]
        assert listed == list(zip(names, [1, 1, 2, 2, 3], strict=True))
        assert list(client.list(f"{name}/none")) == []


@pytest.mark.parametrize("size", [100, 100_000])
def test_a_fast_source_waits_for_a_slow_server(url: str, network: Network, name: str, size: int) -> None:
    is_open = threading.Event()
    produced: list[str] = []

    async def hold_appends(request: httpx.Request) -> httpx.Response:
        if request.method == "POST":
            await asyncio.to_thread(is_open.wait)
        return await network.deliver(request)

    def tokens() -> Iterator[str]:
        for number in range(2_000_000 // size):
            produced.append(str(number).ljust(size))
            yield produced[-1]

    network.fault = hold_appends
    with Headwater(url, token=TOKEN, http=httpx.AsyncClient(transport=network)) as client:
        ending = client.start_write(name, tokens(), close_after=NEVER)
        while len(produced) * size < 400_000:
            time.sleep(0.01)
        time.sleep(0.5)
        lead = len(produced) * size
        is_open.set()
        assert ending.result().reason == "completed"
        assert client.history(name).messages == produced
    # One request, the messages for the next, and the source's own lead.
    assert lead <= 1_400_000


@pytest.mark.parametrize("error", [KeyError, KeyboardInterrupt])
def test_the_source_runs_in_the_calling_thread_and_its_error_fails_the_reply(
    client: Headwater, name: str, error: type[BaseException]
) -> None:
    def tokens() -> Iterator[int]:
        yield threading.get_ident()
        next(iter(client.read(name)))
        raise error

    with pytest.raises(error):
        client.write(name, tokens())
    assert stored(client, name) == ([threading.get_ident()], "failed")


def test_a_source_may_reuse_its_value(client: Headwater, name: str) -> None:
    def tokens() -> Iterator[list[int]]:
        value = [0]
        for number in range(200):
            value[0] = number
            yield value

    client.write(name, tokens())
    assert stored(client, name) == ([[number] for number in range(200)], "completed")


def test_a_stop_closes_a_source_that_writes(client: Headwater, name: str) -> None:
    is_closed = threading.Event()

    def tokens() -> Iterator[int]:
        try:
            for number in itertools.count():
                yield number
                time.sleep(0.01)
        finally:
            is_closed.set()

    ending = client.start_write(name, tokens(), close_after=NEVER)
    next(iter(client.read(name)))
    client.stop(name)
    assert ending.result().reason == "stopped"
    assert is_closed.is_set()


def test_a_stop_wakes_a_silent_source(client: Headwater, name: str) -> None:
    def tokens(stopped: threading.Event) -> Iterator[int]:
        yield 1
        stopped.wait()
        yield 2

    ending = client.start_write(name, tokens, close_after=NEVER)
    next(iter(client.read(name)))
    client.stop(name)
    assert ending.result().reason == "stopped"
    assert stored(client, name) == ([1], "stopped")


def test_start_write_raises_or_logs(client: Headwater, name: str, caplog: pytest.LogCaptureFixture) -> None:
    ending = client.start_write(name, [float("nan")])
    with fails_with("invalid-message"):
        ending.result()
    while "is not JSON" not in caplog.text:
        time.sleep(0.01)
    with fails_with("already-written"):
        client.start_write(name, [1])


def test_threads_share_a_client(client: Headwater, name: str) -> None:
    names = [f"{name}/{number}" for number in range(10)]
    with ThreadPoolExecutor(20) as pool:
        readers = [pool.submit(stored, client, each) for each in names]
        writers = [pool.submit(client.write, each, range(100)) for each in names]
    assert {writer.result().reason for writer in writers} == {"completed"}
    assert all(reader.result() == (list(range(100)), "completed") for reader in readers)


def test_another_thread_cancels_a_reader(client: Headwater, name: str) -> None:
    client.create(name)
    reader = client.read(name)
    threading.Timer(0.2, reader.cancel).start()
    assert (list(reader), reader.reason) == ([], None)


def test_a_cancel_ends_a_read_within_a_batch(client: Headwater, name: str) -> None:
    client.write(name, [1, 2, 3])
    reader = client.read(name)
    messages = iter(reader)
    assert next(messages) == 1
    reader.cancel()
    assert (list(messages), reader.reason) == ([], None)
    assert list(client.read(name, offset=reader.offset)) == [2, 3]


def test_close_fails_the_replies(client: Headwater, url: str, name: str) -> None:
    def tokens(stopped: threading.Event) -> Iterator[int]:
        yield 1
        stopped.wait()

    with Headwater(url, token=TOKEN) as closing:
        ending = closing.start_write(name, tokens)
        next(iter(client.read(name)))
    assert ending.exception() is not None
    assert stored(client, name) == ([1], "failed")
    with pytest.raises(RuntimeError, match="closed"):
        closing.history(name)


def test_a_script_forks_and_exits(client: Headwater, url: str, name: str) -> None:
    environment = os.environ | {"PYTHONPATH": str(PACKAGE)}
    subprocess.run([sys.executable, "-B", "-c", SCRIPT, url, TOKEN, name], env=environment, check=True)
    assert sorted(client.history(name).messages) == ["before", "child", "late", "parent"]
    assert stored(client, f"{name}/reply") == ([1], "completed")
