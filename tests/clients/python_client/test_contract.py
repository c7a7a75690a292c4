"""The cases that the TypeScript and Rust clients run too. See ../contract/README.md."""

import asyncio
import json
from collections.abc import AsyncIterator, Awaitable
from typing import Any

import httpx
import pytest
from headwater_client import AsyncHeadwater, HeadwaterError

from faults import NEVER, PATIENCE
from servers import ROOT

pytestmark = pytest.mark.anyio

CASES = json.loads((ROOT / "tests/clients/contract/cases.json").read_text())
RENEW = "/__ds/renew"


class SourceError(Exception):
    pass


class Script:
    """Plays the server, the source and the token function of one case."""

    def __init__(self, case: dict[str, Any]) -> None:
        self.case = case
        self.expected = [exchange["request"] for exchange in case["exchanges"]]
        self.seen: list[dict[str, Any]] = []
        self.clock = 0.0
        self._exchanges = iter(case["exchanges"])
        self._tokens: list[str] = list(case.get("tokens", []))
        self._source_ended = asyncio.Event()

    async def respond(self, request: httpx.Request) -> httpx.Response:
        if request.url.path.endswith(RENEW) and not any(each["line"].endswith(RENEW) for each in self.expected):
            return httpx.Response(204)
        exchange: dict[str, Any] = next(self._exchanges, {"request": {}, "response": {"status": 400}})
        self.seen.append(describe(request, exchange["request"]))
        response = exchange["response"]
        if response == "lost":
            raise httpx.ReadError("the response was lost")
        if response.get("after_source"):
            await self._source_ended.wait()
        return httpx.Response(response["status"], headers=response.get("headers"), content=body_of(response))

    async def source(self) -> AsyncIterator[int]:
        try:
            for step in self.case["source"]:
                if step == "fail":
                    raise SourceError
                if isinstance(step, int):
                    yield step
                    continue
                while len(self.seen) < step["requests"]:
                    await asyncio.sleep(0.005)
        finally:
            self._source_ended.set()

    async def token(self) -> str:
        if not self._tokens:
            await asyncio.sleep(NEVER)
        return self._tokens.pop(0)

    def monotonic(self) -> float:
        """The sender's clock moves only when a round says so."""
        return self.clock

    async def play(self, streams: AsyncHeadwater) -> None:
        call = self.case["call"]
        if self.case.get("creates_first"):
            await streams.create("/a")
        if call == "batch":
            for each in self.case["rounds"]:
                self.clock += each.get("after", 0)
                errors = each.get("errors", {})
                await asyncio.gather(
                    *(check(streams.append(name, 1), errors.get(name, {})) for name in each["streams"])
                )
        elif call == "write":
            await check(streams.write("/a", self.source(), close_after=1), self.case["outcome"])
        else:
            await check(getattr(streams, call)("/a", *([1] if call == "append" else [])), self.case["outcome"])


async def check(call: Awaitable[Any], expected: dict[str, Any]) -> None:
    outcome: dict[str, Any]
    try:
        result = await call
        outcome = {"reason": result.reason} if result else {}
    except SourceError:
        outcome = {"source_error": True}
    except HeadwaterError as error:
        outcome = {"code": error.code, "status": error.status} if "status" in expected else {"code": error.code}
    assert outcome == expected


def body_of(response: dict[str, Any]) -> str:
    if "results" in response:
        return "".join(json.dumps(result) + "\n" for result in response["results"])
    return json.dumps(response["json"]) if "json" in response else str(response.get("text", ""))


def describe(request: httpx.Request, expected: dict[str, Any]) -> dict[str, Any]:
    """The parts of a request that `expected` has."""
    seen: dict[str, Any] = {"line": f"{request.method} {request.url}"}
    if "body" in expected:
        seen["body"] = request.content.decode()
    if "streams" in expected:
        seen["streams"] = [json.loads(entry)["stream"] for entry in request.content.splitlines()]
    if "headers" in expected:
        seen["headers"] = {name: request.headers.get(name) for name in expected["headers"]}
    return seen


@pytest.mark.parametrize("case", CASES, ids=[case["name"] for case in CASES])
async def test_contract(
    case: dict[str, Any], monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    script = Script(case)
    monkeypatch.setattr("headwater_client._sender.time", script)
    monkeypatch.setattr("headwater_client._sender._SLOW_SECONDS", NEVER)
    options = {"timeout": NEVER, "retry_for": NEVER} | case.get("options", {})
    token = script.token if "tokens" in case else None
    async with (
        asyncio.timeout(PATIENCE),
        httpx.AsyncClient(transport=httpx.MockTransport(script.respond)) as http,
        AsyncHeadwater(["http://one.test", "http://two.test"], token=token, http=http, **options) as streams,
    ):
        await script.play(streams)
    assert script.seen == script.expected
    for part, message in zip(case.get("warnings", []), caplog.messages, strict=True):
        assert part in message
