"""Records a node whose metadata is in its engine, and whose archived snapshot has several parts."""

from node import Node, Workspace
from storage import Workload, producer
from testkit.waiting import eventually
from transcript import TEXT, Transcript

IDLE_STREAMS = 60
# Only the last 32 runs stay in a stream's own row.
RUNS = 40
# Their checkpoint is large enough to stay below a layer of changes.
PRODUCERS = [f"producer-{number:02}" for number in range(40)]
# Checkpoint format 4, with one change: that of the producer `late`.
LAYER = b"\x04\x01\x04late"
# A custom section without a name and with 3 MiB of zeros. Three exceed a part, and compress to almost nothing.
PADDING = b"\x00\x80\x80\xc0\x01" + bytes(3 << 20)


def commit(workload: Workload, name: str) -> None:
    """A fork makes its source commit."""
    workload.node.ok("PUT /s/temporary", "", TEXT | {"stream-forked-from": f"/s/{name}"})
    workload.node.ok("DELETE /s/temporary")
    assert workload.is_committed(name)


def write_layers(workload: Workload) -> None:
    workload.write("PUT", "layers", "")
    for names in (PRODUCERS, ["late"]):
        for name in names:
            workload.write("POST", "layers", ".", producer(name, 2, 0))
        commit(workload, "layers")


def write_streams(workload: Workload) -> None:
    """Must end before the first compaction, which would merge the runs."""
    workload.write("PUT", "runs", "")
    for number in range(RUNS):
        workload.write("POST", "runs", f"{number};")
        commit(workload, "runs")
    write_layers(workload)
    for number in range(IDLE_STREAMS):
        workload.write("PUT", f"idle/{number}", f"idle {number};", {"stream-closed": "true"})


def push_large_policies(node: Node) -> None:
    root = node.workspace.root
    for name in ("policy", "configured", "budgeted"):
        (root / "padded.wasm").write_bytes((root / f"{name}.wasm").read_bytes() + PADDING)
        node.ok(f"PUT /admin/policies/padded-{name}", "@padded.wasm")


def check_files(node: Node) -> None:
    root = node.workspace.root
    objects = [path.read_bytes() for path in root.glob("store/data/**/*") if path.is_file()]
    assert any(LAYER in data for data in objects), "no layered checkpoint"
    assert len(objects) > RUNS and not any(b"0;1;2;" in data for data in objects), "the runs were merged"
    assert any(root.glob(f"{node.data}/snapshots/*.redb")), "no engine"


def record(workspace: Workspace) -> None:
    node = Node(workspace, 1, "--wal-form objects --snapshot-every 20 --evict-after 2s --idle-close 2s").start()
    workload = Workload(node)
    write_streams(workload)
    node.ok("POST /admin/erasure", {"deadline": "30d"})
    eventually("the release of all streams", lambda: node.get("/admin/nodes/1")["opened"] == 0)
    push_large_policies(node)
    eventually("a manifest and two parts", lambda: len(workload.snapshots("store/meta/*")) == 3)
    workload.force_snapshots(node.data)
    eventually("the pruning", lambda: len(list(workspace.root.glob("store/meta/*/log/*"))) < RUNS)
    node.kill()
    check_files(node)
    workspace.archive("wal-aged", node.data, "store")

    t = Transcript(workspace, node.start())
    t.settled("/admin/policies")
    t.http(200, "GET /admin/erasure")
    t.http(200, "GET /admin/usage?prefix=/s/")
    for name, content in workload.contents.items():
        assert t.http(200, f"GET /s/{name}").text == content
    for offset, position in workload.offsets["runs"].items():
        assert t.http(200, f"GET /s/runs?offset={offset}").text == workload.contents["runs"][position:]
    t.http(204, "POST /s/runs", "more;", TEXT)
    for name in (PRODUCERS[0], "late"):
        t.http(204, "POST /s/layers", "duplicate;", producer(name, 2, 0))
        t.http(403, "POST /s/layers", "fenced;", producer(name, 1, 0))
        t.http(200, "POST /s/layers", "next;", producer(name, 2, 1))
    t.http(200, "GET /s/layers")
    t.save("wal-aged")
