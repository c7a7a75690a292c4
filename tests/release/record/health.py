"""Records the files of a cluster with a node that is set aside and a policy on probation."""

from node import Node, Workspace
from storage import Workload
from tap import Tap
from testkit.waiting import eventually
from transcript import Transcript


def start_and_set_aside(node: Node, observer: Node) -> None:
    """Starts a node and makes it unreachable. It needs a long --evict-after, so that it is not evicted instead."""
    tap = Tap(node)
    node.start()
    tap.is_cut = True
    eventually("a node to be set aside", lambda: observer.get(f"/admin/nodes/{node.id}").get("set_aside"))


def record(workspace: Workspace) -> None:
    flags = "--voters 1 --snapshot-every 20"
    first = Node(workspace, 1, flags).start()
    second = Node(workspace, 2, flags).start()
    third = Node(workspace, 3, f"{flags} --evict-after 60s")
    first.ok("PUT /admin/policies/custom", "@policy.wasm")
    first.ok("POST /admin/policies/activate", {"digest": "custom", "probation": "1d"})
    start_and_set_aside(third, first)
    # The grade survives an eviction, and no leader can change it after that.
    third.kill()
    first.ok("DELETE /admin/nodes/3")
    second.kill()
    eventually("the eviction", lambda: first.get("/admin/nodes/2")["state"] == "evicted")
    eventually("the recoveries", lambda: not first.get("/admin/cluster")["recoveries"])
    Workload(first).force_snapshots(first.data)
    first.kill()
    workspace.archive("set-aside", first.data, "store")

    t = Transcript(workspace, first.start())
    assert t.http(200, "GET /admin/nodes/3").json()["set_aside"]["grade"] == "unfit"
    t.http(200, "GET /admin/nodes/2")
    t.settled("/admin/policies")
    t.save("set-aside")
