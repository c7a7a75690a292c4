"""A scenario for the commands, routes, JSON keys and metrics that the newest release added."""

from interfaces import metrics, routes, start_cluster
from node import Workspace
from transcript import TEXT, URL, Transcript

PLACEMENT = """\
[[place]]
prefix = "/s/"
require = { zone = "a" }
"""
ROUTES = """
[[route]]
prefix = "/s/"
operations = ["read"]
action = "reject"
reason = "internal clients only"

[[route]]
prefix = "/unreached/"
action = "forward"
"""
LOCKOUT = """
[[route]]
prefix = "/s/"
action = "reject"
"""


def record_probes(t: Transcript) -> None:
    for probe in ("health", "ready", "started"):
        t.cli(f"probe {probe}")

    t.cli(f"probe ready --url {URL}")
    t.cli(f"probe ready --url {URL}/s", 1)
    t.cli("probe other", 2)


def record_pulls(t: Transcript) -> None:
    t.http(201, "PUT /admin/policies/custom", "@policy.wasm")
    t.http(200, "GET /admin/policies/custom/component")
    t.http(404, "GET /admin/policies/missing/component")

    t.cli("policy pull custom --json")
    t.cli("policy test custom.wasm scenarios.toml")
    t.file("custom.wasm", "other contents")
    t.cli("policy pull custom", 1)

    t.file("rules.toml", PLACEMENT + ROUTES)
    t.cli("policy deploy rules.toml")
    t.cli("policy pull --json")
    t.cli("policy check rules.wasm --config rules.config")


def record_decisions(t: Transcript) -> None:
    t.http(201, "PUT /s/a", "", TEXT)
    t.cli("transfer /s/a --to 1")
    t.settled("/admin/streams/s/a")
    for _ in range(3):
        t.http(204, "POST /s/a", "served;", TEXT)
    t.http(403, "GET /s/a")

    t.cli("policy routes --json")
    t.http(200, "GET /admin/policy-routes?limit=1")
    t.http(400, "GET /admin/policy-routes?limit=all")
    t.http(200, "GET /admin/explain?stream=/s/a")


def record_rehearsals(t: Transcript) -> None:
    t.http(200, "POST /admin/policies/rules/rehearse", {"config": PLACEMENT + LOCKOUT})
    t.cli("label 1 zone=c --dry-run --json")


def record(workspace: Workspace) -> None:
    first, _, t = start_cluster(workspace)
    # With one candidate, no request is redirected and every plan is the same.
    t.http(200, "POST /admin/nodes/2", {"slots": 0})
    record_probes(t)
    workspace.write_lines("routes.txt", sorted(routes(first)))
    workspace.write_lines("metrics.txt", sorted(metrics(first)))

    record_pulls(t)
    record_decisions(t)
    record_rehearsals(t)
    t.save("additions")
