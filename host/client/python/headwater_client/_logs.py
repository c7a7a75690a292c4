"""Logs the client's warnings, and keeps its own requests out of the application's log.

httpx logs each request. If a handler sends its lines to a stream, every line would cause another.
"""

import logging
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from functools import partial

# A logger's filters do not apply to its children.
_LOGGERS = (
    "asyncio",
    "httpx",
    "httpcore.connection",
    "httpcore.http11",
    "httpcore.http2",
    "httpcore.proxy",
    "httpcore.socks",
    "hpack.hpack",
    "hpack.table",
)

THREAD_NAME = "headwater-client"

logger = logging.getLogger("headwater_client")

_is_quiet = ContextVar("headwater_client.is_quiet", default=False)


@contextmanager
def quiet() -> Iterator[None]:
    """Drops what these libraries log below WARNING, in this context and in the tasks that it starts."""
    before = _is_quiet.get()
    _is_quiet.set(True)
    try:
        yield
    finally:
        # Unlike `reset`, this also works if the garbage collector closes the caller from another context.
        _is_quiet.set(before)


def warn(problem: str, cause: Exception) -> None:
    log = partial(logger.warning, "%s: %s: %s", problem, type(cause).__name__, cause)
    if threading.current_thread().name == THREAD_NAME:
        # A handler that appends with the blocking client would wait for this very thread.
        threading.Thread(target=log).start()
    else:
        log()


def _is_wanted(record: logging.LogRecord) -> bool:
    return record.levelno >= logging.WARNING or not _is_quiet.get()


for _name in _LOGGERS:
    logging.getLogger(_name).addFilter(_is_wanted)
