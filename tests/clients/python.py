"""The official Python client. It creates a JSON stream, appends numbers, tails them over SSE and long-polls,
and reads again from a saved offset.

Argument: the URL of the stream. Prints what it sees as lines of JSON. A line on stdin stops the writer.
"""

import json
import os
import sys
import threading
import time

import httpx
from durable_streams import DurableStream, DurableStreamError, SeqConflictError, stream

URL = sys.argv[1]
BROKEN = (httpx.HTTPError, DurableStreamError)
lock = threading.Lock()
written = None  # The total, once the writer has finished.


def say(line):
    with lock:
        print(json.dumps(line), flush=True)


def client():
    """httpx does not follow redirects by default."""
    return httpx.Client(follow_redirects=True, timeout=30)


def tail(live, into):
    """Reads, and resumes from the last offset when a connection ends, which the client does not do itself."""
    offset = "-1"
    with client() as http:
        while written is None or len(into["seen"]) < written:
            into["connections"] += 1
            try:
                with stream(URL, offset=offset, live=live, client=http) as response:
                    for event in response.iter_events(mode="json"):
                        into["seen"].extend(event.data)
                        offset = event.next_offset
                        into["kept"].append((offset, len(into["seen"])))
                        say({"reader": live, "seen": len(into["seen"])})
                        if len(into["seen"]) == written:
                            return
            except BROKEN:
                into["broken"] += 1
                time.sleep(0.05)


def append(handle, number, sequence):
    """Retries until the append is acknowledged. The producer headers prevent a duplicate."""
    while True:
        sequence["producer-seq"] = str(number)
        try:
            return handle.append(number)
        except SeqConflictError:
            raise
        except BROKEN:
            time.sleep(0.05)


def main():
    global written
    # This version of the client has no producer, but a header value may be a function.
    sequence = {"producer-seq": "0"}
    headers = {"producer-id": "writer", "producer-epoch": "0", "producer-seq": lambda: sequence["producer-seq"]}
    with client() as http:
        DurableStream.create(URL, content_type="application/json", client=http)
        handle = DurableStream(URL, content_type="application/json", headers=headers, client=http)
        append(handle, 0, sequence)
        readers = {live: {"seen": [], "kept": [], "broken": 0, "connections": 0} for live in ("sse", "long-poll")}
        threads = [threading.Thread(target=tail, args=item, daemon=True) for item in readers.items()]
        stop = threading.Event()
        threading.Thread(target=lambda: (sys.stdin.readline(), stop.set()), daemon=True).start()
        for thread in threads:
            thread.start()
        number = 1
        while not stop.is_set():
            append(handle, number, sequence)
            number += 1
            stop.wait(0 if "HEADWATER_TEST_LONG" in os.environ else 0.06)
        # The last append wakes the readers, which know by then that it is the last.
        written = number + 1
        append(handle, number, sequence)
        for thread in threads:
            thread.join()
        sse, poll = readers["sse"], readers["long-poll"]
        offset, behind = sse["kept"][len(sse["kept"]) // 2]
        with stream(URL, offset=offset, live=False, client=http) as response:
            again = response.read_json()
    broken = sse["broken"] + poll["broken"]
    say(
        {
            "written": written,
            "sse": sse["seen"],
            "poll": poll["seen"],
            "broken": broken,
            "connections": [sse["connections"], poll["connections"]],
            "behind": behind,
            "again": again,
        }
    )


main()
