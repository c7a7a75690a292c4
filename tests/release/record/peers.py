"""Records a node's files, then the peer requests that it serves after restarting from them."""

import time
from collections.abc import Iterable

import aged
from health import start_and_set_aside
from node import Json, Node, Workspace
from storage import DAY, Workload
from tap import Exchange, Tap
from testkit.processes import reserve_port
from testkit.waiting import eventually
from transcript import JSON, NDJSON, TEXT

# `Ok(Digests(..))` in MessagePack. It follows the byte for the protocol.
DIGESTS = b"\x81\xa2Ok\x81\xa7Digests"


def describe(exchange: Exchange) -> Json:
    request, response = exchange.request, exchange.response
    return {
        "method": request.headers[":method"],
        "path": exchange.path,
        "headers": {key: value for key, value in request.headers.items() if not key.startswith(":")},
        "request": request.body.hex(),
        "status": int(response.headers[":status"]),
        "response": response.body.hex(),
    }


def save(workspace: Workspace, name: str, exchanges: Iterable[Exchange]) -> None:
    distinct = {(e.path, e.request.body, e.response.body): describe(e) for e in exchanges}
    workspace.write_jsonl(name, distinct.values())


def announce_outage(workspace: Workspace, tap: Tap) -> Exchange:
    """Starts a node that cannot load its JWKS, and so never gets ready, and sends it writes."""
    with reserve_port() as closed:
        jwks = f"http://127.0.0.1:{closed.getsockname()[1]}/jwks.json"
        flags = f"--voters 1 --slots 0 --auth required --jwks {jwks} --jwt-issuer app --jwt-audience streams"
        node = Node(workspace, 3, flags)
        node.spawn()

        def is_announced() -> bool:
            node.send("POST /s/a", "refused;", TEXT | {"authorization": "Bearer unverified"})
            return any(e.path == "/forward/outage" for e in tap.exchanges)

        eventually("the announcement", is_announced)

    return next(e for e in tap.exchanges if e.path == "/forward/outage")


def record_leader(workspace: Workspace) -> None:
    """A learner joins the only voter, proposes commands, forwards requests and makes node RPCs."""
    leader = Node(workspace, 1, "--voters 1 --evict-after 2s")
    tap = Tap(leader)
    leader.start().activate_policy()
    leader.ok("PUT /s/wake", "", JSON)
    leader.kill()
    workspace.archive("peer-leader", leader.data, "store")

    leader.start()
    learner = Node(workspace, 2, "--voters 1 --slots 0 --routing forward --evict-after 60s").start()
    learner.ok("POST /admin/policies/rollback")
    # The replay may mix two policy engines, which changes who runs a component. The native rule needs none.
    learner.ok("POST /admin/policies/activate", {"digest": "native"})
    learner.ok("PUT /s/a", "", TEXT)
    # The only append: several would share one request, and get their responses in any order.
    entry = learner.ok("POST /s/__ds/appends", {"stream": "a", "text": "forwarded;"}, NDJSON).json()
    assert entry["status"] == 204, entry
    learner.ok("GET /s/a")
    learner.ok("GET /s/a?offset=-1&live=long-poll")
    learner.ok("PUT /s/__ds/subscriptions/pull", {"type": "pull-wake", "pattern": "a", "wake_stream": "wake"})
    learner.ok("PATCH /s/__ds/subscriptions/pull", {"description": "changed"})
    learner.ok("GET /admin/streams/s/a")
    learner.ok("POST /admin/policies/shadow", {"digest": "least-ratio"})
    time.sleep(1)
    learner.ok("GET /admin/policies/shadow")
    learner.ok("POST /admin/tail", {"stream": "/s/a"})
    learner.ok("POST /admin/tail", {"stream": "/s/a", "limit": 1})
    learner.ok("POST /admin/tail", {"stream": "/s/a", "limit": 1, "whole": True})
    learner.ok("GET /admin/subscriptions")
    learner.ok("POST /admin/defaults", {"prefix": "/s/chats/", "open_on_create": True})
    learner.ok("PUT /s/chats/1", "", TEXT)
    learner.ok("PUT /s/timed", "", TEXT | {"headwater-close-after": DAY})
    learner.ok("PUT /s/reply", "last;", TEXT | {"stream-closed": "true", "headwater-close-reason": "stopped"})
    learner.ok("GET /s/reply?offset=-1&live=long-poll")
    learner.ok("GET /admin/streams/s/reply")
    learner.ok("GET /admin/policies")
    learner.ok("POST /admin/rebalance/auto", {"enabled": True})
    for path in ("problems", "balance", "policy-failures", "upgrade", "top", "traffic/history", "nodes"):
        learner.ok(f"GET /admin/{path}")
    learner.purge()
    token = learner.ok("POST /admin/tokens", {"prefixes": ["/s/"], "allow": ["read"]}).json()
    learner.ok(f"DELETE /admin/tokens/{token['id']}")
    assert learner.send("DELETE /admin/nodes/1?if_silent=true").status == 409
    learner.kill()
    # The replayed leader writes its own log, so its digests differ. The follower scenario compares digests.
    exchanges = [e for e in list(tap.exchanges) if e.path != "/state"]
    # That log may also be shorter, so only the earliest index is sure to be archived, and only at the end.
    archive = next(e for e in exchanges if e.path == "/archive")
    outage = announce_outage(workspace, tap)
    save(workspace, "peer-leader", [*(e for e in exchanges if e.path != "/archive"), outage, archive])


def record_follower(workspace: Workspace) -> None:
    """A lagging voter votes, installs a snapshot, applies a varied log and sees a leadership transfer."""
    flags = "--snapshot-every 20 --advertise-named internal=http://node.example"
    first, second, follower = (Node(workspace, n, f"{flags} --label zone={n}") for n in (1, 2, 3))
    tap = Tap(follower)
    for node in (first, second, follower):
        node.start()
    eventually("three voters", lambda: follower.get("/admin/cluster")["voters"] == [1, 2, 3])
    time.sleep(1)
    follower.kill()
    workspace.archive("peer-follower", follower.data, "store")
    tap.exchanges.clear()

    # Enough entries to purge the log. Node 2 then needs the follower's vote, and is the only one that can win.
    for _ in range(300):
        second.ok("POST /admin/nodes/2", {"slots": 2})
    first.kill()
    eventually("the loss of quorum", lambda: not second.get("/admin/cluster")["quorum"])
    follower.start()
    first.start()
    workload = Workload(first)
    workload.write_committed()
    workload.write_uncommitted()
    aged.write_layers(workload)
    first.ok("POST /admin/erasure", {"deadline": "30d"})
    pin = first.ok("POST /admin/pins").json()
    first.ok(f"DELETE /admin/pins/{pin['id']}")
    first.ok("POST /admin/policies/shadow", {"digest": "configured", "config": "highest /s/"})
    first.ok("POST /admin/transfer", {"stream": "/s/plain", "to": 3})
    eventually("the transfer", lambda: first.get("/admin/streams/s/plain")["owner"] == 3)
    first.ok("POST /s/plain", "redirected;", TEXT)
    # A release records a running timer, and a recovery records reasons.
    first.ok("POST /admin/transfer", {"stream": "/s/timed/logged", "to": 3})
    eventually("the transfer", lambda: first.get("/admin/streams/s/timed/logged")["owner"] == 3)
    workload.write_endings("recovered")
    first.kill()
    first.start()
    eventually("the recovery", lambda: not first.get("/admin/cluster")["recoveries"])
    first.ok("POST /admin/policies/activate", {"digest": "custom", "probation": "1s"})
    start_and_set_aside(Node(workspace, 4, f"{flags} --evict-after 60s"), first)
    seen = len(tap.exchanges)
    eventually("a digest request", lambda: any(e.path == "/state" for e in tap.exchanges[seen:]))
    assert follower.get("/admin/cluster")["leader"] == 2
    second.process.terminate()
    eventually("the leadership transfer", lambda: any(e.path == "/raft/transfer" for e in tap.exchanges))

    end = [e.path for e in tap.exchanges].index("/raft/transfer")
    exchanges = tap.exchanges[: end + 1]
    last = {e.path: e for e in exchanges}

    def is_repeatable(exchange: Exchange) -> bool:
        if exchange.path in ("/raft/prevote", "/raft/vote"):
            return exchange is last[exchange.path]  # Earlier ones were rejected because of a timer.
        if exchange.path == "/state":
            return exchange.response.body.startswith(DIGESTS, 1)
        return exchange.path.startswith(("/raft/", "/forward/seen/", "/stopping"))

    # A digest request can overtake the append that commits its index, so these go last.
    exchanges.sort(key=lambda exchange: exchange.path == "/state")
    repeatable = list(filter(is_repeatable, exchanges))
    assert repeatable[-1].path == "/state", "no digests were recorded"
    save(workspace, "peer-follower", repeatable)
