"""Reads the history of a JSON stream with the official Python client, which resends `params` with each request.

Argument: the URL of a closed stream. Prints the results as a line of JSON.
"""

import json
import sys
from itertools import islice

import httpx
from durable_streams import stream

URL = sys.argv[1]
CLIENT = httpx.Client(follow_redirects=True, timeout=30)


def catch_up(**params: str) -> tuple[list[object], str]:
    """Returns the messages and where they begin. Each append needs a request of its own."""
    with stream(
        URL, live=False, params=params | {"max-bytes": "1"}, client=CLIENT
    ) as response:
        start = response.headers["stream-offset"]
        return list(response.iter_json()), start


newest, before = catch_up(tail="3")
with stream(URL, offset="-1", live="sse", params={"tail": "3"}, client=CLIENT) as live:
    events = list(islice(live.iter_json(), 3))
older, _ = catch_up(tail="2", before=before)
since, _ = catch_up(since="2000-01-01T02:00:00+02:00")
print(json.dumps({"newest": newest, "events": events, "older": older, "since": since}))
