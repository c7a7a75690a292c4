"""The cases that the TypeScript and Rust clients run too. See ../contract/README.md."""

import asyncio
import itertools
import json
from collections.abc import AsyncIterator, Awaitable
from contextlib import asynccontextmanager, closing, suppress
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
        self.seen: dict[int, dict[str, Any]] = {}
        self.clock = 0.0
        self._tokens: list[str] = list(case.get("tokens", []))
        self._source_ended = asyncio.Event()

    async def respond(self, request: httpx.Request) -> httpx.Response:
        if request.url.path.endswith(RENEW) and not any(each["line"].endswith(RENEW) for each in self.expected):
            return httpx.Response(204)
        index = self._index_of(f"{request.method} {request.url}")
        unexpected: dict[str, Any] = {"request": {}, "response": {"status": 400}}
        exchange = self.case["exchanges"][index] if index < len(self.expected) else unexpected
        self.seen[index] = describe(request, exchange["request"])
        response = exchange["response"]
        if response == "lost":
            raise httpx.ReadError("the response was lost")
        if response.get("after_source"):
            await self._source_ended.wait()
        return httpx.Response(response["status"], headers=response.get("headers"), content=body_of(response))

    def _index_of(self, line: str) -> int:
        """On two connections, one of a round's requests may overtake the other."""
        first, second = itertools.islice((index for index in itertools.count() if index not in self.seen), 2)
        matches = [index for index, request in enumerate(self.expected) if request["line"] == line]
        return second if self.case["call"] == "batch" and first not in matches and second in matches else first

    async def serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        """The first segment of a path is the host."""
        with closing(writer), suppress(asyncio.IncompleteReadError, ConnectionError, httpx.ReadError):
            while True:
                line, *fields = (await reader.readuntil(b"\r\n\r\n")).decode().strip().split("\r\n")
                method, target, _ = line.split()
                headers = httpx.Headers([field.partition(": ")[::2] for field in fields])
                body = await reader.readexactly(int(headers.get("Content-Length", 0)))
                response = await self.respond(httpx.Request(method, f"http:/{target}", headers=headers, content=body))
                response.headers["Content-Length"] = str(len(response.content))
                head = "".join(f"{name}: {value}\r\n" for name, value in response.headers.items())
                writer.write(f"HTTP/1.1 {response.status_code} X\r\n{head}\r\n".encode() + response.content)

    @asynccontextmanager
    async def client(self, transport: str) -> AsyncIterator[AsyncHeadwater]:
        options = {"timeout": NEVER, "retry_for": NEVER} | self.case.get("options", {})
        token = self.token if "tokens" in self.case else None
        async with (
            httpx.AsyncClient(transport=httpx.MockTransport(self.respond)) as http,
            await asyncio.start_server(self.serve, "127.0.0.1") as server,
        ):
            base = "http:/" if transport == "custom" else f"http://127.0.0.1:{server.sockets[0].getsockname()[1]}"
            urls = [f"{base}/one.test", f"{base}/two.test"]
            custom = http if transport == "custom" else None
            async with AsyncHeadwater(urls, token=token, http=custom, **options) as streams:
                yield streams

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


@pytest.mark.parametrize("transport", ["custom", "default"])
@pytest.mark.parametrize("case", CASES, ids=[case["name"] for case in CASES])
async def test_contract(
    case: dict[str, Any], transport: str, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    script = Script(case)
    monkeypatch.setattr("headwater_client._sender.time", script)
    monkeypatch.setattr("headwater_client._sender._SLOW_SECONDS", NEVER)
    async with asyncio.timeout(PATIENCE), script.client(transport) as streams:
        await script.play(streams)
    assert script.seen == dict(enumerate(script.expected))
    for part, message in zip(case.get("warnings", []), caplog.messages, strict=True):
        assert part in message
