"""Encodes names, messages and settings for requests, and decodes responses. Does no I/O."""

import json
import re
import time
import uuid
from datetime import datetime
from typing import Any, cast
from urllib.parse import quote, unquote, unquote_to_bytes

import httpx

from ._errors import HeadwaterError, bad_response, invalid_argument
from ._types import Reason

JSON = "application/json"
CLOSE_AFTER = "Headwater-Close-After"
CLOSE_REASON = "Headwater-Close-Reason"
NEXT_OFFSET = "Stream-Next-Offset"
STREAM_TAG = "Headwater-Stream-Tag"
RENEW = "/__ds/renew"
# The bound of a request's messages. A larger one has a request of its own.
REQUEST_BYTES = 512 << 10
# The most streams that a page of a listing can have.
MAX_PAGE = 1000
# The server's limit for a body, without the brackets of a batch.
_MAX_MESSAGE_BYTES = (32 << 20) - 2
_LONE_PERCENT_SIGN = re.compile(r"%(?![0-9A-Fa-f]{2})")
_ESCAPE = re.compile(r"%[0-9A-Fa-f]{2}")
_ENCODER = json.JSONEncoder(allow_nan=False, ensure_ascii=False, separators=(",", ":"))


class Encoded(bytes):
    """A message as JSON."""


def base_url(text: str) -> str:
    """Checks a server's URL, and returns it without a trailing slash."""
    try:
        url = httpx.URL(text)
        has_address = url.scheme in ("http", "https") and bool(url.host) and 0 <= (url.port or 0) <= 65535
        if has_address and not url.userinfo and "?" not in text and "#" not in text:
            return str(url).rstrip("/")
    except (httpx.InvalidURL, TypeError):
        pass
    # The text may contain a password or a signature.
    raise invalid_argument("invalid server URL: expected http://HOST:PORT or https://HOST, and at most a path")


def escape(name: str) -> str:
    """Returns the path for a name or a prefix. Escapes are kept, so that the names of a listing work."""
    text = _LONE_PERCENT_SIGN.sub("%25", name.removeprefix("/"))
    try:
        return "/" + quote(text, safe="/%!$&'()*+,;=:@")
    except UnicodeEncodeError as error:
        raise invalid_argument(f"invalid stream name {name!r}: it is not valid Unicode") from error


def stream_path(name: str) -> str:
    path = escape(name)
    # With `..`, a name that contains user input could lead to another user's stream.
    if path == "/" or any(unquote(segment) in (".", "..", "__ds") for segment in path.split("/")):
        raise invalid_argument(f"invalid stream name {name!r}: it is empty, or has a segment `.`, `..` or `__ds`")
    return path


def canonical_path(path: str) -> str:
    """Equal for all spellings of a stream's path, such as `/%7e` and `/~`."""
    return _ESCAPE.sub(lambda match: quote(unquote_to_bytes(match[0]), safe=""), path)


def encode(action: str, message: object) -> Encoded:
    if isinstance(message, Encoded):
        return message
    try:
        text = _ENCODER.encode(message)
    except (TypeError, ValueError, RecursionError) as error:
        raise HeadwaterError(f"cannot {action}: a message is not JSON: {error}", "invalid-message") from error
    # Half a surrogate pair becomes its JSON escape.
    encoded = text.encode("utf-8", "backslashreplace")
    if len(encoded) > _MAX_MESSAGE_BYTES:
        raise HeadwaterError(f"cannot {action}: a message is larger than 32 MiB; split it", "too-large")
    return Encoded(encoded)


def batch_body(messages: list[bytes]) -> bytes:
    """The server removes one level of brackets, so a message that is a list stays one message."""
    return b"[" + b",".join(messages) + b"]"


def decode(action: str, response: httpx.Response, text: str | bytes) -> list[Any]:
    """Decodes the messages in a response's body or in one of its events."""
    try:
        messages = json.loads(text)
    except ValueError as error:
        raise bad_response(action, response) from error
    if not isinstance(messages, list):
        raise bad_response(action, response)
    return messages


def create_headers(close_after: int | None, ttl: int | None, expires_at: datetime | None) -> dict[str, str]:
    headers = {"Content-Type": JSON}
    if close_after is not None:
        headers[CLOSE_AFTER] = str(close_after)
    if ttl is not None:
        if str(ttl) == "0":
            raise invalid_argument("invalid `ttl`: 0 would delete the stream at once; for no TTL, pass `None`")
        headers["Stream-TTL"] = str(ttl)
    if expires_at is not None:
        if expires_at.utcoffset() is None:
            raise invalid_argument("invalid `expires_at`: it has no time zone; use for example `datetime.now(UTC)`")
        headers["Stream-Expires-At"] = expires_at.isoformat(timespec="milliseconds")
    return headers


def new_producer_id() -> str:
    """Has the time too, because copies of a virtual machine may share the state of their random generator."""
    return f"{uuid.uuid4().hex}-{time.perf_counter_ns() // 1000}"


def tag_condition(tag: str | None) -> dict[str, str]:
    """The headers that keep a request, and each retry of it, from reaching a later stream of the same name."""
    return {} if tag is None else {"If-Match": tag}


def producer_headers(producer: str, epoch: int, sequence: int) -> dict[str, str]:
    return {"Content-Type": JSON, "Producer-Id": producer, "Producer-Epoch": str(epoch), "Producer-Seq": str(sequence)}


def close_headers(reason: Reason) -> dict[str, str]:
    if reason == "completed":
        return {"Stream-Closed": "true"}
    return {"Stream-Closed": "true", CLOSE_REASON: reason}


def close_reason(response: httpx.Response, default: Reason = "completed") -> Reason | None:
    """Returns `None` unless the response says that the stream is closed."""
    if "Stream-Closed" not in response.headers:
        return None
    return cast(Reason, response.headers.get(CLOSE_REASON, default))


def is_behind(sequence: int, response: httpx.Response) -> bool:
    """Whether the stream has a later number of the producer, which only a copy of this process can have sent."""
    latest = response.headers.get("Producer-Seq", "")
    return latest.isdecimal() and int(latest) > sequence


def check_appended(action: str, response: httpx.Response) -> None:
    """A web server at a wrong URL may respond to anything with 200."""
    if response.status_code != 204 and "Producer-Seq" not in response.headers:
        raise bad_response(action, response)
