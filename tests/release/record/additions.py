"""A scenario for the commands, routes, JSON keys and metrics that the newest release added."""

from interfaces import metrics, routes, start_cluster
from node import Workspace
from transcript import JSON, TEXT, URL


def record(workspace: Workspace) -> None:
    first, _, t = start_cluster(workspace)
    minimal = "serve --dump-config --node-id 1 --data data --store memory://"
    t.cli(f"{minimal} --failover timeout")
    t.cli(f"{minimal} --evict-after 7s", env={"HEADWATER_FAILOVER": "fast"})

    t.cli("erasure --deadline 30d --json")
    t.http(200, "POST /admin/erasure", {"deadline": "7d"})
    t.http(400, "POST /admin/erasure", {"deadline": "1h"})
    t.http(200, "GET /admin/erasure")

    t.http(201, "PUT /s/a", "first\n", TEXT | {"stream-ttl": "3600"})
    t.http(204, "POST /s/a", "second\n", TEXT)
    t.http(200, "GET /admin/streams/s/a")
    t.http(200, "GET /s/a?offset=0000000000000000_0000000000000000&live=false")
    t.http(200, "POST /admin/tail", {"stream": "/s/a", "limit": 1, "whole": True})

    t.cli(f"copy {URL}/s/a {URL}/s/copy")
    t.cli("read /s/copy", text=True)
    t.cli(f"copy {URL}/s/missing {URL}/s/other", 1)

    t.http(201, "PUT /s/wake", "", JSON)
    pull = {"type": "pull-wake", "pattern": "jobs/*", "wake_stream": "wake", "description": "jobs"}
    t.http(201, "PUT /s/__ds/subscriptions/pull", pull)
    t.http(201, "PUT /s/jobs/1", "job", TEXT)
    t.settled("/admin/subscriptions")
    workspace.write_lines("routes.txt", sorted(routes(first)))
    workspace.write_lines("metrics.txt", sorted(metrics(first)))

    t.http(201, "PUT /admin/policies/custom", "@policy.wasm")
    t.http(200, "POST /admin/policies/custom/rehearse?step=first", {})
    t.http(400, "POST /admin/policies/custom/rehearse?step=2", {})
    t.save("additions")
