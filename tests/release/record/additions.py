"""A scenario for the commands, routes, JSON keys and metrics that the newest release added."""

from interfaces import metrics, routes, start_cluster
from node import Workspace
from transcript import JSON, TEXT, Transcript

SUBSCRIPTION = "/s/__ds/subscriptions/changed"
PLACEMENT = """\
[[place]]
prefix = "/s/"
require = { zone = "a" }
"""
REJECTION = """
[[route]]
prefix = "/s/"
operations = ["delete"]
action = "reject"
reason = "kept for ever"
"""
LIMITS = """\
max-appends = 100
max-streams = 10
"""


def record_subscription_changes(t: Transcript) -> None:
    original = {"type": "pull-wake", "pattern": "none/*", "wake_stream": "wake", "description": "first"}
    t.http(201, "PUT /s/wake", "", JSON)
    t.http(201, f"PUT {SUBSCRIPTION}", original)

    t.http(200, f"PATCH {SUBSCRIPTION}", {"lease_ttl_ms": 5000, "description": None})
    t.http(200, f"PUT {SUBSCRIPTION}", original)
    t.http(400, f"PATCH {SUBSCRIPTION}", {"pattern": "other/*"})
    t.http(404, f"PATCH {SUBSCRIPTION}-missing", {"lease_ttl_ms": 5000})


def record_deployments(t: Transcript) -> None:
    t.file("pack.toml", LIMITS)
    t.cli("policy check builtin:pack --config pack.toml")
    t.cli("policy deploy builtin:pack --config pack.toml --on-failure fallback")

    t.file("rules.toml", PLACEMENT + REJECTION)
    t.cli("policy deploy rules.toml --on-failure refuse")
    t.cli("policy log --json")
    t.cli("policy pull --json")


def record_decisions(t: Transcript) -> None:
    t.http(201, "PUT /s/a", "", TEXT)
    t.cli("transfer /s/a --to 1")
    t.settled("/admin/streams/s/a")

    t.http(200, "POST /admin/policies/shadow", {"digest": "rules", "config": PLACEMENT})
    t.settled("/admin/policies/shadow")
    t.http(403, "DELETE /s/a")
    t.settled("/admin/policies/shadow")

    t.http(200, "GET /admin/policy-routes")
    t.http(200, "POST /admin/policies/rules/rehearse", {"config": PLACEMENT + REJECTION})


def record(workspace: Workspace) -> None:
    first, _, t = start_cluster(workspace)
    # With one candidate, no request is redirected and every plan is the same.
    t.http(200, "POST /admin/nodes/2", {"slots": 0})
    workspace.write_lines("routes.txt", sorted(routes(first)))
    workspace.write_lines("metrics.txt", sorted(metrics(first)))

    record_deployments(t)
    record_decisions(t)
    record_subscription_changes(t)
    t.save("additions")
