"""Decodes the server-sent events of a live read. Does no I/O."""

import json
from dataclasses import dataclass
from typing import Any

import httpx

from ._errors import bad_response
from ._protocol import decode
from ._types import Reason


@dataclass(slots=True)
class Batch:
    """A control event, and the messages since the previous one."""

    messages: list[Any]
    offset: str
    cursor: str | None
    reason: Reason | None


class EventParser:
    """Holds back messages until their control event, which has the offset to resume from."""

    def __init__(self, action: str, response: httpx.Response) -> None:
        if not response.headers.get("Content-Type", "").startswith("text/event-stream"):
            raise bad_response(action, response)
        self._action = action
        self._response = response
        self._unfinished: list[bytes] = []
        self._is_after_cr = False
        self._event = b""
        self._data: list[bytes] = []
        self._messages: list[Any] = []

    def feed(self, chunk: bytes) -> list[Batch]:
        """Returns the batches that this part of the response completes."""
        batches: list[Batch] = []
        for line in self._lines(chunk):
            field, _, value = line.partition(b":")
            if field == b"data":
                self._data.append(value)
            elif field == b"event":
                self._event = value.removeprefix(b" ")
            elif not line:
                self._end_event(batches)
        return batches

    def _lines(self, chunk: bytes) -> list[bytes]:
        """A line ends with CR, LF or both. Unlike text, bytes are split at nothing else."""
        if self._is_after_cr:
            chunk = chunk.removeprefix(b"\n")
        self._is_after_cr = chunk.endswith(b"\r")
        lines = chunk.splitlines()
        rest = lines.pop() if lines and not chunk.endswith((b"\n", b"\r")) else None
        if lines and self._unfinished:
            lines[0] = b"".join([*self._unfinished, lines[0]])
            self._unfinished = []
        if rest is not None:
            self._unfinished.append(rest)
        return lines

    def _end_event(self, batches: list[Batch]) -> None:
        text = b"\n".join(self._data).decode(errors="replace")
        if self._event == b"data":
            self._messages += decode(self._action, self._response, text)
        elif self._event == b"control":
            batches.append(self._batch(text))
            self._messages = []
        self._event = b""
        self._data = []

    def _batch(self, text: str) -> Batch:
        try:
            control = json.loads(text)
            offset = control["streamNextOffset"]
        except (ValueError, TypeError, KeyError) as error:
            raise bad_response(self._action, self._response) from error
        reason: Reason | None = None
        if control.get("streamClosed"):
            reason = control.get("closeReason") or "completed"
        return Batch(self._messages, offset, control.get("streamCursor"), reason)
