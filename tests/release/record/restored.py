"""Records the files of a single node after several automatic restores, and in the middle of another."""

import shutil
import time

from node import TIMEOUT, Node, Workspace
from storage import Workload, producer
from testkit.waiting import eventually
from transcript import TEXT, Transcript

FLAGS = "--auto-restore --initial-policy policy.wasm --label zone=a --snapshot-every 20 --evict-after 2s"
RESTORES = 3


def attempts(node: Node) -> int:
    """The number of restores that have not been cleaned up."""
    return len(list(node.workspace.root.glob("store/restores/*")))


def wipe(node: Node) -> None:
    shutil.rmtree(node.workspace.root / node.data)


def write_generation(workload: Workload, number: int) -> None:
    workload.write("PUT", f"chats/{number}", "")
    workload.write("POST", f"chats/{number}", f"chat {number};")
    workload.write("POST", "plain", f"generation {number};", producer("writer", 1, number))
    eventually("the cleanup", lambda: attempts(workload.node) == 0)


def write_generations(workload: Workload) -> None:
    """Replaces the node after kills and after a clean stop. The last one leaves its appends in the WAL."""
    node = workload.node
    node.ok("POST /admin/defaults", {"prefix": "/s/chats/", "open_on_create": True})
    node.ok("POST /admin/nodes/1", {"labels": {"zone": "overridden"}})
    workload.write("PUT", "plain", "")
    node.ok("PUT /s/deleted", "gone;", TEXT)
    for number in range(RESTORES):
        write_generation(workload, number)
        if number == 1:
            node.process.terminate()
            assert node.process.wait() == 0
        else:
            node.kill()
        wipe(node)
        node.start()
    workload.fork("fork", "plain", sorted(workload.offsets["plain"])[1])
    node.ok("DELETE /s/deleted")
    write_generation(workload, RESTORES)
    assert not workload.is_committed("plain")
    node.kill()


def interrupt_restore(node: Node, pattern: str) -> None:
    """Kills a new node as soon as it has created an object that matches the pattern."""
    store = node.workspace.root / "store"
    before = set(store.glob(pattern))
    wipe(node)
    node.spawn()
    deadline = time.monotonic() + TIMEOUT
    # `eventually` polls too slowly: the cleanup follows the claim within milliseconds.
    while set(store.glob(pattern)) <= before:
        assert time.monotonic() < deadline, "timed out waiting for the restore"
    node.kill()


def interrupt_restores(node: Node) -> None:
    """Leaves one attempt that has lost, and one that has won but has not cleaned up."""
    interrupt_restore(node, f"meta/*/log/{0:020}")
    interrupt_restore(node, f"generations/{RESTORES + 1}")
    assert attempts(node) == 2, "the node was killed too late: record again"


def check(t: Transcript, workload: Workload) -> None:
    t.settled("/admin/policies")
    t.http(200, "GET /admin/defaults")
    for name, offsets in workload.offsets.items():
        for offset, position in {"-1": 0, **offsets}.items():
            assert t.http(200, f"GET /s/{name}?offset={offset}").text == workload.contents[name][position:]
    t.http(404, "GET /s/deleted")
    t.http(204, "POST /s/plain", "duplicate;", producer("writer", 1, RESTORES))
    first, *_, last = sorted(workload.offsets["plain"])
    t.http(412, "POST /s/plain", "stale;", TEXT | {"if-match": f'"{first}"'})
    t.http(204, "POST /s/plain", "next;", TEXT | {"if-match": f'"{last}"'})
    t.http(200, "GET /s/plain")
    assert "headwater-owner" in t.http(201, "PUT /s/chats/new", "", TEXT).headers


def record(workspace: Workspace) -> None:
    """Both archives hold the same streams, so they share a transcript."""
    (workspace.root / "flags").write_text("--auto-restore")
    node = Node(workspace, 1, FLAGS).start()
    workload = Workload(node)
    write_generations(workload)
    workspace.archive("wal-restored", node.data, "flags", "store")
    interrupt_restores(node)
    workspace.archive("wal-restoring", node.data, "flags", "store")
    check(Transcript(workspace, node.start()), workload)
    node.kill()

    # After a restore, the first append also places its stream and reports that in headers. So record a restart.
    wipe(node)
    shutil.rmtree(workspace.root / "store")
    shutil.unpack_archive(workspace.out / "wal-restored.tar.gz", workspace.root)
    t = Transcript(workspace, node.start())
    check(t, workload)
    t.save("wal-restored")
