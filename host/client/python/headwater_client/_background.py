"""Runs an asynchronous client on an event loop in a thread, for callers that block."""

import asyncio
import threading
from collections.abc import Callable, Coroutine
from concurrent.futures import Future, ThreadPoolExecutor
from typing import Any, ParamSpec, TypeVar

from ._client import AsyncHeadwater
from ._greenlets import isolate
from ._logs import THREAD_NAME, quiet
from ._process import current_process

P = ParamSpec("P")
T = TypeVar("T")


class Background:
    def __init__(self, client: AsyncHeadwater) -> None:
        self.client = client
        self.process = current_process()
        with quiet():
            self._loop = asyncio.new_event_loop()
        self._loop.set_default_executor(_ThreadPerCall())
        self._is_closed = False
        # Reentrant, because the garbage collector may call `close` at any time.
        self._lock = threading.RLock()
        self._thread = threading.Thread(target=self._serve, name=THREAD_NAME, daemon=True)
        self._thread.start()

    def submit(self, call: Coroutine[Any, Any, T]) -> Future[T]:
        # A call inherits this context.
        with self._lock, quiet():
            if self._is_closed:
                call.close()
                raise RuntimeError("cannot send a request: the client is closed")
            return asyncio.run_coroutine_threadsafe(call, self._loop)

    def run(self, call: Coroutine[Any, Any, T]) -> T:
        future = self.submit(call)
        try:
            return future.result()
        finally:
            # Has an effect only after Ctrl-C.
            future.cancel()

    def close(self) -> None:
        # A forked process has neither the thread nor the right to use its parent's connections.
        if self.process != current_process():
            return
        with self._lock:
            if not self._is_closed:
                self._is_closed = True
                self._loop.call_soon_threadsafe(self._loop.stop)
        if threading.current_thread() is not self._thread:
            self._thread.join()

    def _serve(self) -> None:
        isolate()
        with quiet():
            self._loop.run_forever()
            self._loop.run_until_complete(self._shut_down())
            self._loop.close()

    async def _shut_down(self) -> None:
        await self.client.aclose()
        calls = _other_tasks()
        for call in calls:
            call.cancel()
        await asyncio.gather(*calls, return_exceptions=True)
        await self._loop.shutdown_asyncgens()

        # A read leaves httpx's nested generators, each of which a further task closes.
        await asyncio.sleep(0)
        while finalizers := _other_tasks():
            await asyncio.wait(finalizers)


def _other_tasks() -> set[asyncio.Task[Any]]:
    return {task for task in asyncio.all_tasks() if task is not asyncio.current_task()}


class _ThreadPerCall(ThreadPoolExecutor):
    """Resolves host names and calls token functions. A real pool refuses work once the main thread has ended."""

    def submit(self, function: Callable[P, T], /, *args: P.args, **kwargs: P.kwargs) -> Future[T]:
        future: Future[T] = Future()
        threading.Thread(target=settle, args=(future, lambda: function(*args, **kwargs)), daemon=True).start()
        return future


def settle(future: Future[T], function: Callable[[], T]) -> None:
    """Completes `future` with the result or the error of `function`."""
    if future.running() or future.set_running_or_notify_cancel():
        try:
            future.set_result(function())
        except BaseException as error:  # noqa: BLE001
            future.set_exception(error)
