"""Scenarios for the admin API and the CLI."""

import re
from collections.abc import Iterator

from node import POLICY_CONFIG, Node, Workspace
from transcript import JSON, TEXT, Transcript

SETTINGS = {
    "node-id": "7",
    "data": "data",
    "store": "file:///store",
    "listen": "127.0.0.1:1",
    "advertise": "https://node.example",
    "admin": "127.0.0.1:2",
    "peer": "127.0.0.1:3",
    "advertise-peer": "node.example:3",
    "join": "a.example:3,http://b.example:3",
    "slots": "4",
    "label": "zone=a,zone-fallback=b,c",
    "routing": "forward",
    "voters": "5",
    "evict-after": "1500ms",
    "idle-close": "1d",
    "wal-form": "objects",
    "max-open": "10",
    "max-connections": "11",
    "max-live": "12",
    "client-timeout": "90s",
    "long-poll": "2m",
    "sse-life": "36h",
    "drain-timeout": "0s",
    "cluster-secret-file": "secret",
    "admin-token-file": "token",
    "snapshot-every": "13",
    "log-format": "json",
    "secondary-secret-file": "old-secret",
    "peer-rtt": "50ms",
    "wal-interval": "20ms",
    "memory-limit": "1GiB",
    "max-catch-up": "2MiB",
    "advertise-named": "internal=https://10.0.0.1:1,public=https://node.example",
    "trusted-proxy": "10.0.0.0/8,fd00::1",
    "otlp-endpoint": "http://collector.example:4318",
    "otlp-sample-ratio": "0.25",
    "tls-cert": "cert.pem",
    "tls-key": "key.pem",
    "peer-tls-cert": "peer-cert.pem",
    "peer-tls-key": "peer-key.pem",
    "peer-tls-ca": "ca.pem",
    "auth": "required",
    "public-prefix": "/news/,/status",
    "jwks": "https://app.example/jwks.json",
    "jwt-issuer": "https://app.example",
    "jwt-audience": "streams",
    "token-request-rate": "100",
    "token-byte-rate": "10MiB",
    "auth-max-staleness": "8s",
    "cors-origin": "https://app.example",
    "admin-read-token-file": "read-token",
    "wal-store": "postgres://user@db.example/streams?table=wal",
    "jwt-scope-claim": "roles",
}
CONFIG_FILE = """\
node-id = 1
data = "data"
store = "file:///store"
evict-after = "7s"
no-rejoin = true
join = ["a.example:3", "b.example:3"]
label = { zone = "a", rack = "7" }
"""
SWITCHES = ("no-rejoin", "allow-loopback-webhooks", "allow-listing", "no-traffic-stats", "no-set-aside")


def record_offline(workspace: Workspace) -> None:
    t = Transcript(workspace)
    minimal = "serve --dump-config --node-id 1 --data data --store memory://"
    t.cli(minimal)
    flags = [f"--{name} {value}" for name, value in SETTINGS.items()] + [f"--{name}" for name in SWITCHES]
    t.cli(f"serve --dump-config --exit-with-stdin {' '.join(flags)}")
    settings = SETTINGS | dict.fromkeys(SWITCHES, "1")
    t.cli(
        "serve --dump-config",
        env={f"HEADWATER_{k.upper().replace('-', '_')}": v for k, v in settings.items()},
    )
    t.file("serve.toml", CONFIG_FILE)
    t.cli("serve --dump-config --config serve.toml --node-id 2", env={"HEADWATER_EVICT_AFTER": "8s"})
    t.cli(f"{minimal} --voters 2", 2)
    t.cli(f"{minimal} --evict-after 5", 2)
    t.cli("--version")
    t.cli("no-such-command", 2)
    t.save("config")

    t.cli("policy new fresh --sdk https://git.example/headwater --json")
    t.cli("policy check policy.wasm --nodes 2 --json")
    t.cli("policy check scenarios.toml", 1)
    t.cli("policy test policy.wasm scenarios.toml --json")
    simulate = "policy simulate policy.wasm --json --streams 12 --nodes 1:2:zone=a,2:1:zone=b"
    t.cli(f"{simulate} --event join:3 --event drain:1 --rebalance")
    t.cli(f"{simulate} --against builtin")
    t.file("policy.conf", POLICY_CONFIG)
    t.cli("policy check configured.wasm --config policy.conf --json")
    t.cli("policy check configured.wasm --config scenarios.toml", 1)
    t.cli("policy test configured.wasm configured.toml --json")
    t.cli("policy simulate configured.wasm --config policy.conf --json --streams 4 --names /s/{n}")
    t.cli("policy check budgeted.wasm --config policy.conf --json")
    rooms = "--streams 6 --tenants 2 --names /s/rooms/{tenant}/{n}"
    t.cli(f"policy simulate configured.wasm --config policy.conf --json {rooms}")
    t.save("component")


def start_cluster(workspace: Workspace) -> tuple[Node, Node, Transcript]:
    """Node 2 is a learner, so it can be killed to leave a transfer pending."""
    first = Node(workspace, 1, "--voters 1 --evict-after 60s --label zone=a").start()
    second = Node(workspace, 2, "--voters 1 --evict-after 60s --label zone=b").start()
    t = Transcript(workspace, first)
    t.settled("/admin/nodes")
    return first, second, t


def routes(node: Node) -> Iterator[str]:
    for listener in ("admin", "clients"):
        for path, item in node.get(f"/admin/openapi/{listener}")["paths"].items():
            for method in item.keys() & {"get", "head", "put", "post", "patch", "delete", "options"}:
                yield f"{listener} {method.upper()} {path}"


def metrics(node: Node) -> Iterator[str]:
    """Yields the type of each metric, and each series that has labels. Bucket bounds may change."""
    for line in node.ok("GET /metrics").text.splitlines():
        if line.startswith("# TYPE "):
            yield line.removeprefix("# TYPE ")
        elif re.match(r"\w+\{", line) and not re.search(r'least-ratio|\ble="\d', line):
            yield line.rpartition(" ")[0]


def record_admin(workspace: Workspace) -> None:
    first, second, t = start_cluster(workspace)
    for request in (
        "GET /health",
        "HEAD /health",
        "GET /ready",
        "GET /admin/policies/shadow",
        "GET /admin/rebalance",
    ):
        t.http(200, request)
    t.http(201, "PUT /admin/policies/custom?trusted=false", "@policy.wasm")
    t.http(422, "PUT /admin/policies/broken", "not a component")
    t.http(200, "POST /admin/policies/activate", {"digest": "custom", "rollback_after": 100})
    t.http(200, "POST /admin/policies/shadow", {"digest": "least-ratio"})
    t.settled("/admin/policies/shadow")
    for name in ("/s/a", "/s/b", "/s/trim", "/s/x%20y"):
        t.http(201, f"PUT {name}", "first", TEXT)
        t.http(204, f"POST {name}", "second", TEXT)
        t.http(200, f"GET /admin/streams{name}")
    t.http(201, "PUT /s/wake", "", JSON)
    t.http(
        201,
        "PUT /s/__ds/subscriptions/pull",
        {"type": "pull-wake", "pattern": "none/*", "wake_stream": "wake"},
    )
    t.settled("/admin/policies/shadow")
    for path in ("cluster", "nodes/1", "subscriptions", "policies", "placements", "streams"):
        t.http(200, f"GET /admin/{path}")
    t.http(200, "GET /admin/streams?prefix=/s/&after=/s/a&limit=1")
    t.http(200, "POST /admin/streams/s/trim/retention", {"age": "36h", "bytes": 1000})
    t.http(200, "POST /admin/streams/s/trim/retention", {})
    for trim in ({"keep": 1000}, {"before": "-1"}):
        t.http(200, "POST /admin/streams/s/trim/trim", trim)
    t.http(409, "POST /admin/streams/s/a/accept-loss")
    t.http(
        200,
        "POST /admin/policies/custom/simulate",
        {"streams": 6, "names": "/n/{n}", "tenants": 2, "proposer": 2},
    )
    invalid_requests(t)
    t.save("admin")
    workspace.write_lines("routes.txt", sorted(routes(first)))
    workspace.write_lines("metrics.txt", sorted(metrics(first)))

    t.http(200, "DELETE /admin/policies/shadow")
    t.http(200, "POST /admin/policies/rollback")
    t.http(200, "POST /admin/policies/rollback", {"digest": "custom"})
    t.http(200, "DELETE /admin/policies/custom")
    t.http(200, "POST /admin/rebalance", {"dry_run": True})
    t.http(202, "POST /admin/rebalance", {})
    t.settled("/admin/rebalance")
    t.settled("/admin/streams")
    t.save("admin-rebalance")

    moved = next(s["name"] for s in first.get("/admin/streams")["streams"] if s["owner"] == 2)
    second.kill()
    t.cli(f"transfer {moved} --to 1 --json")
    t.cli(f"transfer {moved} --cancel --json")
    t.http(202, "POST /admin/transfer", {"stream": moved, "to": 1})
    t.http(200, f"GET /admin/streams{moved}")
    t.http(200, f"DELETE /admin/transfer?stream={moved}")
    t.http(200, "POST /admin/nodes/2", {"slots": 0, "labels": {"rack": "r1"}})
    t.http(200, "POST /admin/nodes/1", {"draining": True})
    t.settled("/admin/nodes/1")
    t.http(200, "DELETE /admin/nodes/2?if_silent=true")
    t.http(409, "DELETE /admin/nodes/2")
    t.http(200, "GET /admin/policies")
    t.save("admin-node-down")


def invalid_requests(t: Transcript) -> None:
    for path in ("nothing", "nodes/9", "streams/missing", "openapi/nothing"):
        t.http(404, f"GET /admin/{path}")
    for path in ("nodes/x", "streams?limit=x", "streams?unknown=1"):
        t.http(400, f"GET /admin/{path}")
    for request in ("POST /admin/cluster", "PUT /admin/nodes/1", "PUT /admin/policies/activate"):
        t.http(405, request)
    for body in ("{", {}, {"unknown": 1}, {"slots": "x"}):
        t.http(400, "POST /admin/nodes/1", body)
    t.http(400, "DELETE /admin/transfer")
    t.http(400, "POST /admin/streams/s/a/trim", {"keep": 1, "older_than": "1d"})
    t.http(404, "POST /admin/policies/activate", {"digest": "missing"})
    t.http(409, "DELETE /admin/policies/custom")
    t.http(409, "DELETE /admin/nodes/2?if_silent=true")
    t.http(409, "POST /admin/state", {"keep": 1})


def record_cli(workspace: Workspace) -> None:
    _, _, t = start_cluster(workspace)
    t.cli("policy push policy.wasm --name custom --json")
    t.cli("policy activate custom --rollback-after 100 --json")
    t.cli("create /s/a --content-type text/plain --ttl 36500d")
    t.cli("append /s/a first --seq 1")
    t.cli("create /s/b --content-type application/json --expires-at 2200-01-01T00:00:00Z")
    t.cli("append /s/b [1,2] --close")
    for command in ("read /s/a", "tail /s/b --offset -1", "ls /s"):
        t.cli(command, text=True)
    t.http(201, "PUT /s/wake", "", JSON)
    t.http(
        201,
        "PUT /s/__ds/subscriptions/pull",
        {"type": "pull-wake", "pattern": "none/*", "wake_stream": "wake"},
    )
    t.cli("cluster", env={"HEADWATER_JSON": "1"})
    t.cli("policy history > history.json")
    for command in (
        "head /s/a",
        "head /s/b",
        "ls /s/a",
        "nodes",
        "subscriptions",
        "stream /s/a",
        "retain /s/a --age 7d --bytes 10GiB",
        "retain /s/a --forever",
        "trim /s/a --keep 1KiB",
        "slots 2 3",
        "label 2 rack=r1 --remove zone",
        "drain 2 --wait",
        "undrain 2",
        "policy simulate policy.wasm --replay history.json",
        "policy forecast custom --streams 6",
        "policy shadow least-ratio",
        "policy list",
        "policy shadow --stop",
        "policy rollback",
        "policy remove custom",
        "policy log",
        "rebalance --dry-run",
        "rebalance",
    ):
        t.cli(f"{command} --json")
    t.settled("/admin/streams/s/a")
    t.cli("transfer /s/a --to 1 --wait")
    t.settled("/admin/streams/s/a")
    t.cli("delete /s/a")
    for command in ("read /s/a", "head /s/a", "stream /s/a", "append /s/b 3", "evict 2", "keep-state 1"):
        t.cli(command, 1)
    t.cli("trim /s/b", 2)
    t.cli("bench --json --connections 1 --streams 1 --size 8 --duration 50ms --register 1 --dir .")
    t.cli("evict 2 --force --json")
    t.save("cli")
