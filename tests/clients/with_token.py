"""The official Python client with a bearer token. Arguments: the URL of a new stream, and the token."""

import json
import sys

from durable_streams import DurableStream, DurableStreamError, stream

URL = sys.argv[1]
HEADERS = {"Authorization": f"Bearer {sys.argv[2]}"}


def tail(live):
    seen = []
    with stream(URL, offset="-1", live=live, headers=HEADERS) as response:
        for item in response.iter_json():
            seen.append(item)
            if item == 2:
                break
    return seen


def main():
    handle = DurableStream.create(URL, content_type="application/json", headers=HEADERS)
    handle.append(1)
    handle.append(2)
    result = {live: tail(live) for live in ("sse", "long-poll")}
    with stream(URL, live=False, headers=HEADERS) as response:
        result["read"] = response.read_json()
    try:
        stream(URL, live=False)
    except DurableStreamError as error:
        result["anonymous"] = error.status
    print(json.dumps(result))


main()
