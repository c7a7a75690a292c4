"""A scenario for the commands, routes, JSON keys and metrics that the newest release added."""

import json

from interfaces import metrics, routes, start_cluster
from node import Json, Workspace
from transcript import JSON, NDJSON, TEXT, Transcript

ADMIN_TOKEN = "release-fixture-admin-token-0123456789"
RULES = """\
[[place]]
prefix = "/s/"
require = { zone = "b" }

[[place]]
prefix = "/unreached/"
require = { zone = "b" }
"""
SCENARIO = """\
[[nodes]]
id = 1
labels = { zone = "a" }

[[nodes]]
id = 2
labels = { zone = "b" }

[[place]]
name = "in the required zone"
stream = "/s/a"
expect = NODE
"""


def record_settings(t: Transcript) -> None:
    minimal = "serve --dump-config --store file:///store --memory-limit 1GiB"
    t.cli(f"{minimal} --single --app-token-file app --admin-token-file admin --public-admin")
    variables = {"HEADWATER_PUBLIC_ADMIN": "true", "HEADWATER_ADMIN_TOKEN": ADMIN_TOKEN}
    t.cli(f"{minimal} --node-id 1 --data data --listen :1 --advertise http://node.example", env=variables)
    t.cli(f"{minimal} --node-id 1 --data data --public-admin", 2)

    t.http(200, "GET /__ds/started")
    t.http(404, "GET /__ds/admin/cluster")


def send_batch(t: Transcript, status: int, *entries: Json) -> None:
    t.http(status, "POST /s/__ds/appends", "".join(f"{json.dumps(entry)}\n" for entry in entries), NDJSON)


def record_batches(t: Transcript) -> None:
    t.http(201, "PUT /s/text", "", TEXT | {"headwater-close-after": "3600"})
    t.http(201, "PUT /s/json", "", JSON)
    t.http(201, "PUT /s/bytes", "", {"content-type": "application/octet-stream"})

    producer = {"Producer-Id": "p", "Producer-Epoch": "0", "Producer-Seq": "0"}
    send_batch(
        t,
        200,
        {"stream": "text", "text": "once;", "headers": producer},
        {"stream": "text", "text": "once;", "headers": producer},
        {"stream": "text", "renew": True},
        {"stream": "text", "text": "never;", "headers": {"If-Match": '"other"'}},
        {"stream": "text", "headers": {"Stream-Closed": "true", "Headwater-Close-Reason": "stopped"}},
        {"stream": "text", "text": "late;"},
        {"stream": "/s/json", "json": [{"n": 1}, {"n": 2}]},
        {"stream": "bytes", "base64": "Ynl0ZXM7"},
        {"stream": "missing", "text": "lost;"},
    )
    send_batch(t, 400, {"stream": "json", "json": 3}, {"stream": "/outside", "text": "lost;"})
    send_batch(t, 400)

    for name in ("text", "json", "bytes"):
        t.http(200, f"GET /s/{name}")


def record_jobs(t: Transcript) -> None:
    t.file("job.sh", "echo out\necho err >&2\nexit $1\n")
    options = "--ttl 7d --close-after 1h --outage-timeout 30s --kill-after 1s"
    t.cli(f"run /s/jobs/completed {options} -- /bin/sh job.sh 0", text=True)
    t.cli("run /s/jobs/failed -- /bin/sh job.sh 7", 7, text=True)
    t.cli("run /s/jobs/not-found -- ./missing", 127)
    t.cli("run /s/jobs/not-executable -- ./job.sh", 126)

    t.cli("tail /s/jobs/completed --wait --exit-status", text=True)
    t.cli("tail /s/jobs/failed --wait --exit-status", 3, text=True)
    t.cli("tail /s/jobs/not-found --exit-status", 3)
    t.cli("tail /s/text --wait --exit-status", 4, text=True)

    abandoned = {"stream-closed": "true", "headwater-close-reason": "abandoned", "headwater-copy": "true"}
    t.http(201, "PUT /s/jobs/abandoned", "", TEXT)
    t.http(204, "POST /s/jobs/abandoned", "", TEXT | abandoned)
    t.cli("tail /s/jobs/abandoned --exit-status", 5)


def leave_one_idle_stream(t: Transcript) -> None:
    """Plans would otherwise depend on the time: a closed stream loses its owner, and traffic is forgotten."""
    jobs = ("completed", "failed", "not-found", "not-executable", "abandoned")
    for name in ("text", "json", "bytes", *(f"jobs/{job}" for job in jobs)):
        t.http(204, f"DELETE /s/{name}")

    t.http(201, "PUT /s/idle/1", "", TEXT)
    t.cli("transfer /s/idle/1 --to 1")
    t.settled("/admin/streams/s/idle/1")


def record_policies(t: Transcript) -> None:
    t.file("rules.toml", RULES)
    t.file("passing.toml", SCENARIO.replace("NODE", "2"))
    t.file("failing.toml", SCENARIO.replace("NODE", "1"))
    t.cli("policy test rules.toml passing.toml --json")
    t.cli("policy test rules.toml failing.toml --json", 1)
    t.cli("policy test rules.toml --survive passing.toml", 1)
    t.cli("policy test rules.toml", 1)
    t.cli("policy check rules.toml")
    t.cli("policy simulate rules.toml --streams 4 --names /s/{n} --nodes 1:1:zone=a,2:1:zone=b --json")
    t.cli("policy deploy rules.toml --scenario passing.toml --json")


def record_rehearsals(t: Transcript) -> None:
    for node in (1, 2):
        t.http(200, f"GET /admin/explain?stream=/s/idle/1&node={node}")
    t.cli("explain /s/idle/1 --node 1 --json")

    t.cli("slots 2 3 --dry-run --json")
    t.cli("label 2 zone=c --dry-run --json")
    t.cli("remove 2 --dry-run --json")
    t.http(200, "POST /admin/policies/rules/rehearse", {"change": {"node": 2, "labels": {"zone": "c"}}})
    t.cli("doctor --survive zone", 1)


def record(workspace: Workspace) -> None:
    first, _, t = start_cluster(workspace)
    # With one candidate, no request is redirected and every plan is the same.
    t.http(200, "POST /admin/nodes/2", {"slots": 0})
    record_settings(t)
    record_batches(t)
    record_jobs(t)
    workspace.write_lines("routes.txt", sorted(routes(first)))
    workspace.write_lines("metrics.txt", sorted(metrics(first)))

    leave_one_idle_stream(t)
    t.http(200, "POST /admin/nodes/2", {"slots": 1})
    record_policies(t)
    record_rehearsals(t)
    t.save("additions")
