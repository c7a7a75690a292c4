"""Bodies, names and headers."""

import base64
import random
from dataclasses import replace
from functools import cache

from wire import Headers, Request

TEXT, JSON, BINARY = CONTENT_TYPES = "text/plain", "application/json", "application/octet-stream"
MESSAGE_SIZE = 200

# The limits of docs/limits.md, less room for what a client or a forwarding node adds.
LONGEST_TARGET = 32 << 10
LONGEST_HEAD = 123 << 10
LONGEST_VALUE = 1 << 10
PADDING_HEADERS = 85
# With a leaf, a name has 32 segments and almost 4 KiB.
LONGEST_DIRECTORY = ("/" + "d" * 130) * 31


def letters(size: int, seed: int = 0) -> bytes:
    """Text without line breaks, which compresses to no less than 3/4."""
    return base64.b64encode(random.Random(seed).randbytes(size * 3 // 4 + 3))[:size]


def payload(content_type: str, size: int, seed: int = 0) -> bytes:
    """Has `size` bytes, or up to 2 % more."""
    if content_type == BINARY:
        return random.Random(seed).randbytes(size)

    text = letters(size, seed)
    messages = [text[start : start + MESSAGE_SIZE] for start in range(0, size, MESSAGE_SIZE)]
    if content_type == JSON:
        return b'["' + b'","'.join(messages) + b'"]'
    return b"\n".join(messages) + b"\n"


def longest_content_type(content_type: str) -> str:
    return f"{content_type}; padding=".ljust(LONGEST_VALUE, "p")


def accepting_only(encoding: str) -> Headers:
    """A node compresses for a program on the same machine only if that refuses everything else."""
    return (("accept-encoding", f"{encoding}, *;q=0"),)


@cache
def padding_headers(size: int) -> Headers:
    value = "p" * (size // PADDING_HEADERS - len("x-padding-00"))
    return tuple((f"x-padding-{number:02}", value) for number in range(PADDING_HEADERS))


def with_longest_head(request: Request, parameter: str) -> Request:
    """Fills the query with a `parameter` that does not change the response, and the rest with headers."""
    separator = "&" if "?" in request.target else "?"
    target = f"{request.target}{separator}{parameter}=/".ljust(LONGEST_TARGET, "0")
    used = len(target) + sum(len(name) + len(value) for name, value in request.headers)
    return replace(request, target=target, headers=request.headers + padding_headers(LONGEST_HEAD - used))
