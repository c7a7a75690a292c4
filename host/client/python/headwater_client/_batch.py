"""Encodes requests for many streams as one, and decodes its results. Does no I/O."""

import json
from collections.abc import Sequence

import httpx

from ._connection import Request
from ._protocol import RENEW

ACTION = "send a batch"
NDJSON = "application/x-ndjson"
MAX_ENTRIES = 1000
MAX_BYTES = 1 << 20
# A larger body gains little from a batch, and would delay the others.
MAX_BODY_BYTES = 64 << 10
# More than an entry's keys and headers take.
_ENTRY_OVERHEAD = 512
# Stands for most results, because building a response takes longer than all other work on an entry.
ACKNOWLEDGED = httpx.Response(204)


def stream_of(request: Request) -> str:
    return request.path.removesuffix(RENEW)


def fits(request: Request) -> bool:
    """A name with an empty segment may have no relative form."""
    return len(request.body) <= MAX_BODY_BYTES and "//" not in request.path and not request.path.endswith("/")


def size(request: Request) -> int:
    return len(request.path) + len(request.body) + _ENTRY_OVERHEAD


def encode(requests: Sequence[Request]) -> Request:
    """Addresses the deepest directory that has all the streams, for proxies that authorize by path."""
    root = _shared_directory([stream_of(request) for request in requests])
    body = b"".join(_line(request, root) for request in requests)
    return Request(ACTION, "POST", f"{root}__ds/appends", {"Content-Type": NDJSON}, body=body)


def _shared_directory(paths: Sequence[str]) -> str:
    """What the first and the last path in sort order begin with, all do."""
    directory = min(paths).rpartition("/")[0]
    last = max(paths)
    while not last.startswith(directory + "/"):
        directory = directory.rpartition("/")[0]
    return directory + "/"


def _line(request: Request, root: str) -> bytes:
    """An escaped path has no character that JSON escapes."""
    fields = f'"stream":"{stream_of(request).removeprefix(root)}"'
    if request.headers:
        fields += ',"headers":' + json.dumps({name.lower(): value for name, value in request.headers.items()})
    if request.path.endswith(RENEW):
        fields += ',"renew":true'
    if not request.body:
        return b"{%b}\n" % fields.encode()
    return b'{%b,"json":%b}\n' % (fields.encode(), request.body)


def has_results(response: httpx.Response) -> bool:
    return response.status_code == 200 and response.headers.get("Content-Type", "").lower().startswith(NDJSON)


def decode(line: bytes) -> tuple[int, httpx.Response]:
    """Returns an entry's index, and the response that its own request would have had."""
    result = json.loads(line.decode())
    index = result["index"]
    status = result["status"]
    headers = result.get("headers", {})
    if not isinstance(index, int) or index < 0 or not isinstance(status, int):
        raise ValueError("invalid result of a batch: expected an index and a status")
    # A 204 with a producer's number is a duplicate, which its writer checks.
    is_stored = status == (200 if "producer-seq" in headers else 204)
    if is_stored and "stream-closed" not in headers:
        return index, ACKNOWLEDGED
    return index, httpx.Response(status, headers=headers, json=result.get("problem"))
