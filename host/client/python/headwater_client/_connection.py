"""Sends requests, with the token, the choice of a node and retries."""

import asyncio
import inspect
import random
import ssl
import time
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass, field, replace
from email.utils import mktime_tz, parsedate_tz

import httpx

from ._direct import Direct, may_need_proxy
from ._errors import (
    HeadwaterError,
    has_mark,
    invalid_argument,
    is_problem,
    not_routed,
    outcome_unknown,
    refusal,
    unreachable,
)
from ._logs import quiet
from ._pool import Pool
from ._protocol import CLOSE_AFTER, CLOSE_REASON, base_url
from ._timeouts import time_limit
from ._turnstile import Turnstile

TokenFunction = Callable[[], str | Awaitable[str]]

_CALL_RETRY_SECONDS = 30.0
_UNDER_WAY_RETRY_SECONDS = 300.0
_FIRST_DELAY = 0.1
_MAX_DELAY = 2.0
_CONNECT_TIMEOUT = 5.0
# The timeout of httpx matters only for a custom transport that does not report its handshakes.
_SPARE_CONNECT_SECONDS = 30.0
_KEEP_ALIVE_INTERVAL = 15.0
_REQUESTS_PER_TURN = 8
_READS_PER_TURN = 8


@dataclass(slots=True)
class Request:
    action: str
    """Completes the phrase "cannot …" in errors."""
    method: str
    path: str
    headers: dict[str, str] = field(default_factory=dict)
    query: dict[str, str] = field(default_factory=dict)
    body: bytes = b""
    accepts: Callable[[httpx.Response], bool] = lambda response: False
    """Selects the refusals that the caller handles, which are returned instead of raised."""
    is_live: bool = False
    """The body of a successful response is left for the caller, who must then call `Connection.finish`."""
    is_repeatable: bool = True
    """Whether it is safe to send again after an attempt that may have had its effect."""
    has_unknown_outcome: bool = False
    """Set once there has been such an attempt."""

    def record_unknown_outcome(self, error: HeadwaterError) -> None:
        """Raises unless the request may be sent again."""
        self.has_unknown_outcome = True
        if not self.is_repeatable:
            raise outcome_unknown(error, "repeat the call only if no other stream can have the name") from error


@dataclass(slots=True)
class Attempt:
    """A response, with the node and the token of its request."""

    url: str
    token: str
    response: httpx.Response


class Backoff:
    """The waits between the attempts of one request. Its time counts from the first failure."""

    def __init__(self, seconds: float, on_retry: Callable[[HeadwaterError], object] | None) -> None:
        self._seconds = seconds
        self._on_retry = on_retry
        self._deadline: float | None = None
        self._delay = _FIRST_DELAY

    async def wait(self, error: HeadwaterError, retry_after: float = 0) -> None:
        """Raises `error` if no time is left for another attempt."""
        if self._deadline is None:
            self._deadline = time.monotonic() + self._seconds
        delay = max(retry_after, self._delay * random.uniform(0.5, 1))
        if time.monotonic() + delay > self._deadline:
            raise error
        if self._on_retry is not None:
            self._on_retry(error)
        self._delay = min(2 * self._delay, _MAX_DELAY)
        await asyncio.sleep(delay)


class Credential:
    """A fixed token, or the last result of a function."""

    def __init__(self, token: str | TokenFunction | None) -> None:
        self._function = token if callable(token) else None
        self._token = None if callable(token) else _checked_token(token or "")
        self._lock = asyncio.Lock()
        self.has_worked = False

    @property
    def is_renewable(self) -> bool:
        return self._function is not None

    @property
    def current(self) -> str | None:
        return self._token

    async def get(self) -> str:
        async with self._lock:
            if self._token is None and self._function is not None:
                result = self._function()
                self._token = _checked_token(await result if inspect.isawaitable(result) else result)
                self.has_worked = True
            return self._token or ""

    def discard(self, token: str) -> None:
        """Requests that were refused together cause one renewal."""
        if self._token == token:
            self._token = None


class Connection:
    def __init__(
        self,
        url: str | Sequence[str],
        token: str | TokenFunction | None,
        timeout: float,
        retry_for: float | None,
        on_retry: Callable[[HeadwaterError], object] | None,
        http: httpx.AsyncClient | None,
    ) -> None:
        if isinstance(url, str) or not isinstance(url, Sequence):
            url = [url]
        if not url:
            raise invalid_argument("invalid `url`: the list is empty")
        if not timeout > 0 or (retry_for is not None and not retry_for >= 0):
            raise invalid_argument("invalid `timeout` or `retry_for`: expected a positive number of seconds")
        self._urls = [base_url(text) for text in url]
        self.url = self._urls[0]
        self._credential = Credential(token)
        self.timeout = timeout
        self._retry_for = retry_for
        self._on_retry = on_retry
        self._pool = Pool(http)
        self._connect_timeout = min(timeout, _CONNECT_TIMEOUT)
        self._direct: dict[str, Direct] = {}
        if self._pool.tls is not None:
            self._direct = {node: Direct(node, self._pool.tls) for node in self._urls if not may_need_proxy(node)}
        # The URLs that have identified themselves as Headwater.
        self._identified: set[str] = set()
        self._requests = Turnstile(_REQUESTS_PER_TURN)
        # Live reads queue apart, so that they never keep a writer waiting.
        self.reads = Turnstile(_READS_PER_TURN)

    @property
    def token(self) -> str | None:
        """`None` if the token function must be called first."""
        return self._credential.current

    async def aclose(self) -> None:
        for direct in self._direct.values():
            direct.close()
        with quiet():
            await self._pool.aclose()

    def backoff(self, is_under_way: bool = False) -> Backoff:
        """A write or a read that is under way outlasts longer outages than a call, for which someone waits."""
        default = _UNDER_WAY_RETRY_SECONDS if is_under_way else _CALL_RETRY_SECONDS
        return Backoff(default if self._retry_for is None else self._retry_for, self._on_retry)

    def leave(self, url: str) -> None:
        """Moves on to the next node, unless another request has already left this one."""
        if self.url == url:
            self._urls.append(self._urls.pop(0))
            self.url = self._urls[0]

    def node_of(self, response: httpx.Response) -> str:
        """The URL of the node that sent a response."""
        return str(response.extensions["headwater_node"])

    def is_proxys_404(self, response: httpx.Response) -> bool:
        """Some proxies respond with 404 while the server behind them restarts. That says nothing about a stream."""
        if response.status_code != 404 or has_mark(response) or is_problem(response):
            return False
        return response.extensions.get("headwater_node") in self._identified

    def leaves_outcome_unknown(self, response: httpx.Response) -> bool:
        """Even a node's 503 can follow a proxy's attempt on another node."""
        return is_outage(response.status_code) or self.is_proxys_404(response)

    def error_of(self, action: str, response: httpx.Response) -> HeadwaterError:
        return not_routed(action) if self.is_proxys_404(response) else refusal(action, response)

    async def send(
        self, request: Request, backoff: Backoff | None = None, first: Attempt | None = None
    ) -> httpx.Response:
        """With `first`, continues a request whose first attempt was part of a batch."""
        with quiet():
            return await self._send(request, backoff or self.backoff(), first)

    async def _send(self, request: Request, backoff: Backoff, first: Attempt | None) -> httpx.Response:
        has_renewed = False
        attempt = first or await self._reach(request, backoff)
        while True:
            response = attempt.response
            if response.is_success or request.accepts(response):
                return response
            error = self.error_of(request.action, response)
            status = response.status_code
            if error.code == "not-finalized" and request.headers.keys() & {CLOSE_AFTER, CLOSE_REASON}:
                request = _without_extensions(request)
            elif status == 401 and self._credential.is_renewable:
                self._credential.discard(attempt.token)
                if has_renewed and error.code != "token-expired":
                    raise error
                if has_renewed:
                    await backoff.wait(error)
                has_renewed = True
            elif status == 429:
                await backoff.wait(error, _retry_after(response))
            elif self.leaves_outcome_unknown(response):
                self.leave(attempt.url)
                request.record_unknown_outcome(error)
                await backoff.wait(error, _retry_after(response))
            else:
                raise error
            attempt = await self._reach(request, backoff)

    async def send_batch(self, url: str, token: str, request: Request) -> httpx.Response:
        """Makes one attempt. The caller limits its time, reads the response's body, and then calls `finish`."""
        if url not in self._direct:
            return await self._open(url, token, request)
        response = await self._direct[url].post(request.path, _headers(request, token), request.body)
        self._identify(url, response)
        return response

    async def finish(self, response: httpx.Response) -> None:
        try:
            await response.aclose()
        finally:
            if "headwater_http" in response.extensions:
                await self._pool.release(response.extensions["headwater_http"])

    def broken(self, request: Request, url: str, cause: Exception) -> HeadwaterError:
        """Leaves a node whose connection failed, and returns the error."""
        self.leave(url)
        error = unreachable(request.action, url, str(cause) or type(cause).__name__)
        error.__cause__ = cause
        return error

    async def _token(self, request: Request, backoff: Backoff) -> str:
        if self._credential.current is not None:
            return self._credential.current
        while True:
            try:
                async with time_limit(self.timeout) as deadline:
                    return await self._credential.get()
            except Exception as cause:
                # After a first success, the likely cause is an outage of the token's issuer.
                if not self._credential.has_worked and not deadline.expired():
                    raise
                problem = f"did not return within {self.timeout} s" if deadline.expired() else "failed"
                error = HeadwaterError(f"cannot {request.action}: the token function {problem}", "unreachable")
                error.__cause__ = cause
            await backoff.wait(error)

    async def _reach(self, request: Request, backoff: Backoff) -> Attempt:
        """Repeats a request until a node responds."""
        while True:
            token = await self._token(request, backoff)
            await (self.reads if request.is_live else self._requests).enter()
            url = self.url
            try:
                response = await self._open(url, token, request)
                if not (request.is_live and response.is_success):
                    await self._read(response)
                return Attempt(url, token, response)
            # httpx wraps an error of TLS only during the handshake.
            except (httpx.RequestError, ssl.SSLError) as cause:
                error = self.broken(request, url, cause)
                request.record_unknown_outcome(error)
                await backoff.wait(error)

    def _identify(self, url: str, response: httpx.Response) -> None:
        response.extensions["headwater_node"] = url
        if url not in self._identified and has_mark(response):
            self._identified.add(url)

    async def _read(self, response: httpx.Response) -> None:
        try:
            await response.aread()
        finally:
            await self.finish(response)

    async def _open(self, url: str, token: str, request: Request) -> httpx.Response:
        silence = self.timeout + _KEEP_ALIVE_INTERVAL if request.is_live else self.timeout
        http = self._pool.acquire()
        try:
            message = http.build_request(
                request.method,
                url + request.path,
                params=request.query,
                headers=_headers(request, token),
                content=request.body,
                timeout=httpx.Timeout(self.timeout, connect=self.timeout + _SPARE_CONNECT_SECONDS, read=silence),
            )
            response = await _send_with_connect_timeout(http, message, self._connect_timeout)
        except BaseException:
            await self._pool.discard(http)
            raise
        response.extensions["headwater_http"] = http
        self._pool.protect(response)
        self._identify(url, response)
        return response


async def _send_with_connect_timeout(http: httpx.AsyncClient, message: httpx.Request, seconds: float) -> httpx.Response:
    """A handshake takes many turns of the event loop, so httpx's own timeout would end every one on a slow loop."""

    async def trace(event: str, details: object) -> None:
        if event.endswith(("connect_tcp.started", "start_tls.started")):
            timer.start(seconds)
        else:
            timer.stop()

    message.extensions["trace"] = trace
    try:
        async with time_limit(None) as timer:
            return await http.send(message, stream=True, follow_redirects=False)
    except TimeoutError as cause:
        raise httpx.ConnectTimeout(f"no connection within {seconds} s") from cause


def is_outage(status: int) -> bool:
    return status == 408 or (status >= 500 and status not in (501, 507))


def is_temporary(error: HeadwaterError) -> bool:
    return error.code in ("unreachable", "http-404") or error.status == 429 or is_outage(error.status or 0)


def _headers(request: Request, token: str) -> dict[str, str]:
    # Nodes then forward the request. A redirect would lose the token, and may name a node that we cannot reach.
    headers = request.headers | {"Headwater-Follow-Redirects": "0"}
    if token:
        headers["Authorization"] = f"Bearer {token}"
    return headers


def _checked_token(token: object) -> str:
    """The error of httpx for an invalid header would quote the token."""
    if not isinstance(token, str) or not (token.isascii() and token.strip().isprintable()):
        raise invalid_argument("invalid token: expected one line of ASCII text")
    return token.strip()


def _without_extensions(request: Request) -> Request:
    headers = {name: value for name, value in request.headers.items() if name not in (CLOSE_AFTER, CLOSE_REASON)}
    return replace(request, headers=headers)


def _retry_after(response: httpx.Response) -> float:
    """The header holds seconds or a date."""
    value = response.headers.get("Retry-After", "")
    if value.isdecimal():
        return float(value)
    try:
        date = parsedate_tz(value)
        return mktime_tz(date) - time.time() if date else 0
    except (ValueError, OverflowError):
        return 0
