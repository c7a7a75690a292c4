"""A scenario for the commands, routes, JSON keys and metrics that the newest release added."""

from interfaces import metrics, routes, start_cluster
from node import Workspace
from transcript import TEXT, Transcript

PLACEMENT = """\
[[place]]
prefix = "/s/"
require = { zone = "a" }
"""
REJECTION = """
[[route]]
prefix = "/s/kept/"
operations = ["delete"]
action = "reject"
reason = "kept for ever"
"""
SETTINGS = """\
[nodes]
1 = { slots = 2, labels = { zone = "a", rack = "r1" } }

[policy]
path = "builtin:rules"
config-file = "rules.toml"
on-failure = "refuse"

[rebalance]
auto = "off"
budget = 7
cooldown = "2h"

[erasure]
deadline = "7d"

[defaults]
"/chats/" = { ttl = "30d", retain-age = "7d", retain-bytes = "1MiB", open-on-create = true, close-after = "1m" }

[quotas]
"/tenants/" = { each = { streams = 1000, bytes = "1GiB" } }
"/large/" = { streams = 50000, bytes = "100GiB", live-readers = 10 }
"""


def record_settings_file(t: Transcript) -> None:
    t.file("rules.toml", PLACEMENT + REJECTION)
    t.file("cluster.toml", SETTINGS)
    t.cli("apply cluster.toml --dry-run", 5)
    t.cli("apply cluster.toml")
    t.cli("apply cluster.toml --dry-run")
    for path in ("defaults", "quotas", "nodes/1"):
        t.http(200, f"GET /admin/{path}")

    t.cli("export > exported.toml")
    t.cli("apply exported.toml --prune --dry-run")

    t.file("pruned.toml", '[quotas]\n"/large/" = { streams = 50000 }\n')
    t.cli("apply pruned.toml --prune")
    t.http(200, "GET /admin/quotas")


def record_kept_settings(t: Transcript) -> None:
    t.cli("quota set /large/ --bytes 1GiB")
    t.cli("quota set /large/ --streams none")
    t.http(200, "GET /admin/quotas")

    t.cli("defaults set /chats/ --ttl none --no-open-on-create")
    t.http(200, "GET /admin/defaults")


def record_lifted_rules(t: Transcript) -> None:
    t.file("looser.toml", PLACEMENT)
    t.cli("policy deploy looser.toml", 1)
    t.http(409, "POST /admin/policies/activate", {"digest": "rules", "config": PLACEMENT, "replaces": 1})
    t.cli("policy deploy looser.toml --allow-looser")


def record_refusals(t: Transcript) -> None:
    t.http(201, "PUT /s/a", "", TEXT)
    t.http(400, "DELETE /s/a?before=-1")
    t.http(400, "POST /admin/streams/s/a/retention", {"bytes": 0})


def record(workspace: Workspace) -> None:
    first, _, t = start_cluster(workspace)
    # With one candidate, no request is redirected and every plan is the same.
    t.http(200, "POST /admin/nodes/2", {"slots": 0})
    workspace.write_lines("routes.txt", sorted(routes(first)))
    workspace.write_lines("metrics.txt", sorted(metrics(first)))

    record_settings_file(t)
    record_kept_settings(t)
    record_lifted_rules(t)
    record_refusals(t)
    t.save("additions")
