"""The client's error, and how a response becomes one."""

from typing import Any

import httpx

_CODES_BY_STATUS = {404: "not-found", 410: "deleted", 413: "too-large"}
_MAX_DETAIL = 300


class HeadwaterError(Exception):
    """A call failed. `code` is the server's error code or one of the client's, and `status` is the HTTP status."""

    def __init__(self, message: str, code: str, status: int | None = None) -> None:
        # Task queues and pickle rebuild an error from its `args`.
        super().__init__(message, code, status)
        self.code = code
        self.status = status

    def __str__(self) -> str:
        return str(self.args[0])


def invalid_argument(message: str) -> HeadwaterError:
    return HeadwaterError(message, "invalid-argument")


def unreachable(action: str, url: str, cause: str) -> HeadwaterError:
    return HeadwaterError(f"cannot {action}: no complete response from {url}: {cause}", "unreachable")


def outcome_unknown(cause: HeadwaterError, remedy: str) -> HeadwaterError:
    """For a request that is not sent again, because one of its attempts may have had its effect."""
    return HeadwaterError(f"{cause}; an attempt may have taken effect, so {remedy}", "outcome-unknown", cause.status)


def bad_response(action: str, response: httpx.Response) -> HeadwaterError:
    cause = "the response is not that of a JSON stream; check the server's URL and the stream's content type"
    return HeadwaterError(f"cannot {action}: {cause}", "bad-response", response.status_code)


def problem(response: httpx.Response) -> dict[str, Any]:
    """The JSON body of an error. It is empty for HEAD, proxies and other servers."""
    try:
        body = response.json()
    except ValueError:
        return {}
    return body if isinstance(body, dict) else {}


def has_mark(response: httpx.Response) -> bool:
    """Every response of a node has this, unless a proxy replaces the header."""
    return "headwater-owner" in response.headers.get("Access-Control-Expose-Headers", "").lower()


def is_problem(response: httpx.Response) -> bool:
    """Whether an error has the form of a node's."""
    # The response to HEAD has no content type either.
    if not response.content:
        return "X-Request-Id" in response.headers and "Cross-Origin-Resource-Policy" in response.headers
    if not response.headers.get("Content-Type", "").startswith("application/problem+json"):
        return False
    return isinstance(problem(response).get("code"), str)


def is_unrouted(response: httpx.Response) -> bool:
    """Whether this is the response of Traefik, or another program in Go, to a path without a route."""
    return response.status_code == 404 and response.content.strip() == b"404 page not found"


def not_routed(action: str) -> HeadwaterError:
    cause = "a proxy responded with 404 in place of Headwater; check that the server runs, and the proxy's routes"
    return HeadwaterError(f"cannot {action}: {cause}", "http-404", 404)


def refusal(action: str, response: httpx.Response) -> HeadwaterError:
    status = response.status_code
    body = problem(response)
    code = body.get("code")
    if not isinstance(code, str):
        code = _implied_code(response)
    detail = str(body.get("detail") or f"the server responded with {status} {response.reason_phrase}")
    if code == "token-missing":
        detail += ". The client sends that header if you pass `token`"
    if response.is_redirect:
        detail += "; use the URL that it redirects to"
    printable = "".join(character if character.isprintable() else " " for character in detail[:_MAX_DETAIL])
    return HeadwaterError(f"cannot {action}: {printable}", code, status)


def _implied_code(response: httpx.Response) -> str:
    status = response.status_code
    if status == 409 and "Stream-Closed" in response.headers:
        return "closed"
    # A web site or an admin port knows nothing of the stream. Other stream servers respond with plain text.
    if status == 404 and response.content and not response.headers.get("Content-Type", "").startswith("text/plain"):
        return "http-404"
    return _CODES_BY_STATUS.get(status, f"http-{status}")
