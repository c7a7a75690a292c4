"""Appends from copies of this process, which all have the same process id. Prints each append's outcome.

Arguments: the URL, the token, the stream, and the words that select a case.
"""

import asyncio
import ctypes
import json
import os
import signal
import sys
import time

import httpx
from headwater_client import AsyncHeadwater, Headwater, HeadwaterError

url, token, name, *case = sys.argv[1:]
os.getpid = lambda: 1
# Like a memory snapshot, a fork by C code runs no handler.
copy_process = ctypes.PyDLL(None).fork if "snapshot" in case else os.fork

blocking = Headwater(url, token=token)
# A snapshot's connections do not survive it.
http = httpx.AsyncClient(limits=httpx.Limits(max_keepalive_connections=0))
streams = AsyncHeadwater(url, token=token, http=http)


def append(message: str) -> None:
    code = None
    try:
        if "blocking" in case:
            blocking.append(name, message)
        else:
            asyncio.run(streams.append(name, message))
    except HeadwaterError as error:
        code = error.code
    os.write(1, json.dumps([message, code]).encode() + b"\n")


if "used" in case:
    append("before")
if "clock-back" in case:
    time.time_ns = lambda: 0

children = []
for number in range(7):
    child = copy_process()
    if child == 0:
        # A copy that hangs must not outlive the test.
        signal.alarm(120)
        append(f"{number}a")
        append(f"{number}b")
        os._exit(0)
    children.append(child)
    if "in-turn" in case:
        os.waitpid(children.pop(), 0)
        # The next copy's clock is past the epochs of this one.
        time.sleep(0.01)
for child in children:
    os.waitpid(child, 0)
