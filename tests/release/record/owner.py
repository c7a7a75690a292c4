"""Records an owner's files, then the classes of requests that it reports and the appends that it pushes to a peer."""

import http.client
import json

from node import TIMEOUT, Node, Workspace
from peers import describe, save
from tap import Exchange, Tap
from testkit.waiting import eventually
from transcript import TEXT, Transcript

STREAM = "/s/pushed"
HEADER = "headwater-follow"
# The first few start the feed.
APPENDS = [f"token {number};" for number in range(6)]


def write_stream(owner: Node) -> None:
    """With a trim and an expiry, no field of a frame is zero."""
    created = owner.ok(f"PUT {STREAM}", "trimmed;", TEXT | {"stream-expires-at": "2100-01-01T00:00:00Z"})
    owner.ok(f"POST {STREAM}", "kept;", TEXT)
    owner.ok(f"POST {STREAM}/__ds/trim?before={created.offset}")


def record_classes(owner: Node, relay: Node, tap: Tap) -> None:
    t = Transcript(owner.workspace, owner)
    t.http(200, f"GET {STREAM}")
    t.http(403, f"DELETE {STREAM}", "", {"x-status": "403"})
    t.save("peer-owner-requests")

    relay.ok("GET /admin/policy-routes")
    relay.ok(f"GET /admin/explain?stream={STREAM}")
    relay.ok("GET /admin/policies/shadow")
    reports = ("/forward/request-classes", "/forward/shadow-classes")
    save(owner.workspace, "peer-owner", (e for e in tap.exchanges if e.path in reports))


def has_pushes(exchange: Exchange) -> bool:
    extent = json.loads(exchange.response.headers.get(HEADER, "{}")).get("Ok")
    return bool(extent and len(exchange.response.body) > extent["next"] - extent["start"])


def record_pushes(owner: Node, relay: Node, tap: Tap) -> None:
    # Only an owner with a lease pushes.
    eventually("a lease", lambda: "\nheadwater_raft_leases_renewed_total 0\n" not in owner.ok("GET /metrics").text)

    reader = http.client.HTTPConnection(relay.address("listen"), timeout=TIMEOUT)
    reader.request("GET", f"{STREAM}?offset=now&live=sse")
    events = reader.getresponse()
    for text in APPENDS:
        owner.ok(f"POST {STREAM}", text, TEXT)
        assert any(text.encode() in line for line in events), f"the reader did not get {text}"

    owner.ok(f"POST {STREAM}", "", {"stream-closed": "true"})
    eventually("the end of the pushes", lambda: any(map(has_pushes, tap.exchanges)))
    reader.close()

    [exchange] = filter(has_pushes, tap.exchanges)
    result, *pushed = (text for text in APPENDS if text.encode() in exchange.response.body)
    assert len(pushed) > 1 and pushed[-1] == APPENDS[-1], pushed
    fields = {
        "stream": STREAM,
        "appended": APPENDS[: APPENDS.index(result) + 1],
        "pushed": pushed,
        "exchange": describe(exchange),
        "result": json.loads(exchange.response.headers[HEADER]),
    }
    owner.workspace.write_jsonl("peer-owner-pushes", [fields])


def record(workspace: Workspace) -> None:
    owner = Node(workspace, 1, "--voters 1")
    tap = Tap(owner)
    owner.start().activate_configured_policy()
    owner.ok("POST /admin/policies/shadow", {"digest": "least-ratio"})
    write_stream(owner)
    owner.kill()
    workspace.archive("peer-owner", owner.data, "store")

    owner.start()
    relay = Node(workspace, 2, "--voters 1 --slots 0 --routing forward --evict-after 60s").start()
    record_classes(owner, relay, tap)
    record_pushes(owner, relay, tap)
