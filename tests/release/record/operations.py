"""A scenario for diagnosis, tokens, configured policies, defaults, quotas, backups and node removal."""

from interfaces import start_cluster
from node import POLICY_CONFIG, ROOT, Workspace
from transcript import TEXT, Transcript


def policies(t: Transcript) -> None:
    t.file("policy.conf", POLICY_CONFIG)
    t.cli("policy push configured.wasm --name configured --json")
    t.http(200, "POST /admin/policies/configured/preview", {"config": "highest /s/"})
    t.http(422, "POST /admin/policies/activate", {"digest": "configured", "config": "unknown"})
    t.cli("policy activate configured --config policy.conf --on-failure refuse --json")
    t.cli("policy config --json")
    t.cli("policy forecast configured --config policy.conf --streams 4 --json")
    t.http(201, "PUT /s/panic", "", TEXT)
    t.http(503, "POST /s/panic", "data", TEXT)
    t.settled("/admin/policy-failures")
    t.cli("policy log --failures --json")
    t.http(204, "DELETE /s/panic")
    t.cli("explain /s/a --json")
    t.http(200, "GET /admin/explain?stream=/s/a")
    t.cli("policy rollback configured --json")


def tokens(t: Transcript) -> None:
    t.cli("token create --prefix /s/ --allow read,append --name cli --expires 30d --byte-rate 1MiB --json")
    t.cli("token list --json")
    t.http(200, "POST /admin/tokens", {"prefixes": ["/a/"], "allow": ["list"], "request_rate": 5})
    t.http(400, "POST /admin/tokens", {"prefixes": ["/a/"], "allow": ["unknown"]})


def defaults(t: Transcript) -> None:
    t.cli("defaults set /s/rooms/ --ttl 30d --retain-age 7d --retain-bytes 1GiB --json")
    t.http(200, "POST /admin/defaults", {"prefix": "/s/rooms/kept/"})
    t.cli("defaults list --json")
    t.cli("defaults remove /s/rooms/ --json")
    t.http(404, "DELETE /admin/defaults?prefix=/s/rooms/")


def quotas(t: Transcript) -> None:
    t.cli("quota set /t/ --each --streams 1 --bytes 1GiB --live-readers 5 --json")
    t.http(200, "POST /admin/quotas", {"prefix": "/t/b/", "streams": 2})
    t.http(201, "PUT /t/a/1", "first", TEXT)
    t.http(403, "PUT /t/a/2", "", TEXT)
    for command in ("quota list", "usage /t/a/ --total", "usage /t/", "quota remove /t/ --each"):
        t.cli(f"{command} --json")
    t.http(200, "DELETE /admin/quotas?prefix=/t/b/")
    t.http(404, "DELETE /admin/quotas?prefix=/t/b/")
    t.http(204, "DELETE /t/a/1")


def shapes(t: Transcript) -> None:
    """Output whose values depend on timing or on the build. The replay compares keys and types only."""
    for path in ("upgrade", "traffic", "traffic/history", "top", "shipped-policies"):
        t.http(200, f"GET /admin/{path}")
    t.http(200, "GET /admin/events")
    del t.steps[-1]["expect"]["body"]["events"][1:]  # The order of later events varies.
    for command in ("upgrade status", "upgrade finalize", "doctor", "top --once"):
        t.cli(f"{command} --json")
    t.cli(f"backup --to file://{ROOT}/backup --json")
    t.cli(f"verify --store file://{ROOT}/store --json")
    t.http(200, "POST /admin/purge", {})
    t.cli("purge --wait --json")
    t.http(200, "GET /admin/explain/scenario?stream=/s/a")
    t.http(200, "POST /admin/policies/configured/rehearse", {"config": "refuse /s/"})
    t.file("refusing.conf", "refuse /s/")
    t.cli("policy activate configured --config refusing.conf --dry-run --json")
    t.cli("policy activate configured --config refusing.conf --check", 1)
    t.http(200, "POST /admin/pins")


def record(workspace: Workspace) -> None:
    _, second, t = start_cluster(workspace)
    t.http(201, "PUT /s/a", "first", TEXT)
    t.http(204, "POST /s/a", "second", TEXT)
    t.http(200, "POST /admin/tail", {"stream": "/s/a"})
    t.http(200, "GET /admin/access")
    t.http(200, "POST /admin/rebalance/auto", {"enabled": True, "budget": 7, "cooldown": "2h"})
    t.cli("rebalance --auto off --json")
    t.settled("/admin/balance")
    t.cli("rebalance --status --json")
    policies(t)
    tokens(t)
    defaults(t)
    quotas(t)
    t.http(200, "POST /admin/tail", {"stream": "/s/a", "limit": 1})
    t.cli("read /s/a -n 1", text=True)
    t.http(404, "POST /admin/pins/0000000000000001")
    t.save("operations")

    shapes(t)
    t.save("shapes")

    second.kill()
    t.settled("/admin/problems")
    t.cli("remove 2 --force --json")
    t.cli("readmit 2 --json")
    t.save("operations-node-down")
