"""Records a node's files after kill -9, a backup, and how the release serves them."""

import shutil
import time
from dataclasses import dataclass, field
from datetime import UTC, datetime
from pathlib import Path

from database import Database
from node import ROOT, Json, Node, Workspace
from testkit.waiting import eventually
from transcript import JSON, TEXT, Transcript

CENTURY = 100 * 365 * 86400
DAY = "86400"
ERASED = "these bytes are erased;"
SUBSCRIPTIONS = "/s/__ds/subscriptions"
UNCHANGED = {"type": "pull-wake", "pattern": "none/*", "wake_stream": "wake"}
PERMISSIONS = ["create", "append", "read", "delete", "list", "subscribe", "trim"]
# The replay starts its node with these too. A busy machine must not make the stored tokens stale.
AUTH_FLAGS = "--auth required --auth-max-staleness 60s"


def producer(name: str, epoch: int, seq: int) -> dict[str, str]:
    return TEXT | {"producer-id": name, "producer-epoch": str(epoch), "producer-seq": str(seq)}


@dataclass
class Workload:
    """Writes streams and remembers what was acknowledged."""

    node: Node
    contents: dict[str, str] = field(default_factory=dict)
    offsets: dict[str, dict[str, int]] = field(default_factory=dict)
    claims: dict[str, Json] = field(default_factory=dict)
    tokens: dict[str, Json] = field(default_factory=dict)

    def create_token(self, name: str, prefix: str, allow: list[str], limits: Json | None = None) -> Json:
        request = {"name": name, "prefixes": [prefix], "allow": allow} | (limits or {})
        self.tokens[name] = self.node.ok("POST /admin/tokens", request).json()
        return self.tokens[name]

    def write(self, method: str, name: str, data: str, headers: dict[str, str] | None = None) -> str:
        offset = self.node.ok(f"{method} /s/{name}", data, TEXT | (headers or {})).offset
        self.contents[name] = self.contents.get(name, "") + data
        self.offsets.setdefault(name, {})[offset] = len(self.contents[name])
        return offset

    def fork(self, name: str, source: str, offset: str) -> None:
        self.contents[name] = self.contents[source][: self.offsets[source][offset]]
        self.write("PUT", name, "", {"stream-forked-from": f"/s/{source}", "stream-fork-offset": offset})
        self.write("POST", name, "forked;")

    def is_committed(self, name: str) -> bool:
        stream = self.node.get(f"/admin/streams/s/{name}")
        return bool(stream["end"] == stream["tail"])

    def write_committed(self) -> None:
        node = self.node
        node.activate_policy()
        node.activate_configured_policy()
        node.token = self.create_token("all", "/s/", PERMISSIONS)["token"]
        self.create_token("expired", "/s/", ["read"], {"expires": "1s"})
        self.create_token("revoked", "/s/", ["read"])
        self.create_token("append-only", "/s/", ["append-only"])
        defaults = {"ttl": f"{CENTURY}s", "retain_age": f"{CENTURY}s", "retain_bytes": 1 << 20}
        node.ok("POST /admin/defaults", {"prefix": "/s/rooms/"} | defaults)
        node.ok("POST /admin/defaults", {"prefix": "/s/chats/", "open_on_create": True, "close_after": "1d"})
        node.ok("POST /admin/nodes/1", {"labels": {"zone": "overridden"}})
        node.ok("POST /admin/rebalance/auto", {"enabled": False, "budget": 7, "cooldown": "2h"})
        node.ok("PUT /s/wake", "", JSON)
        for name in ("acked", "released"):
            pull = {"type": "pull-wake", "pattern": "plain", "wake_stream": "wake", "lease_ttl_ms": 600_000}
            node.ok(f"PUT {SUBSCRIPTIONS}/{name}", pull)
        webhook = {"url": f"http://{node.address('listen')}/hook"}
        node.ok(f"PUT {SUBSCRIPTIONS}/hook", {"type": "webhook", "pattern": "none/*", "webhook": webhook})
        node.ok(f"PUT {SUBSCRIPTIONS}/changed", UNCHANGED)
        node.ok(f"PATCH {SUBSCRIPTIONS}/changed", {"description": "committed"})
        first = self.write("PUT", "plain", "one;")
        self.write("POST", "plain", "two;", {"stream-seq": "a"})
        self.fork("fork", "plain", first)
        self.fork("orphan", "deleted-source", self.write("PUT", "deleted-source", "inherited;"))
        self.write("PUT", "producers", "")
        self.write("POST", "producers", "p0;", producer("committed", 3, 0))
        self.write("PUT", "ttl", "ttl;", {"stream-ttl": str(CENTURY)})
        self.write("PUT", "expires", "expires;", {"stream-expires-at": "2200-01-01T00:00:00Z"})
        self.write("PUT", "closed", "last;", {"stream-closed": "true"})
        self.write("PUT", "deleted", "gone;")
        self.write("PUT", "caf%C3%A9", "escaped;")
        self.write("PUT", "rooms/a/chat", "grouped;")
        self.write("PUT", "chats/committed", "placed;")
        self.write("PUT", "history", "early\n")
        # `since` may start up to a second early.
        time.sleep(3)
        self.between = datetime.now(UTC).strftime("%Y-%m-%dT%H:%M:%SZ")
        self.write("POST", "history", "late\nlast\n")
        self.write_tenants()
        self.json_offset = node.ok("PUT /s/json", [{"n": 1}, {"n": 2}], JSON).offset
        self.trimmed_offset = node.ok("PUT /s/trimmed", "old;", TEXT).offset
        start = node.ok("POST /s/trimmed", "older;", TEXT).offset
        node.ok("POST /s/trimmed", "kept;", TEXT)
        node.ok("POST /admin/streams/s/trimmed/retention", {"age": f"{CENTURY}s", "bytes": 1 << 20})
        node.ok("POST /admin/streams/s/trimmed/trim", {"before": start})
        eventually("a commit", lambda: all(map(self.is_committed, [*self.contents, "json", "trimmed"])))
        self.write_endings("committed")
        self.erase()

    def write_endings(self, stage: str) -> None:
        """Closes a stream for each reason, and starts the timers of an open and of an unwritten stream."""
        silent = f"ended/{stage}-abandoned"
        self.write("PUT", silent, "silent;", {"headwater-close-after": "1"})
        eventually("the timer", lambda: "stream-closed" in self.node.ok(f"HEAD /s/{silent}").headers)
        closed = {"stream-closed": "true"}
        self.write("PUT", f"ended/{stage}-failed", "", closed | {"headwater-close-reason": "failed"})
        self.write("PUT", f"ended/{stage}-stopped", "first;")
        self.write("POST", f"ended/{stage}-stopped", "last;", closed | {"headwater-close-reason": "stopped"})
        self.write("PUT", f"timed/{stage}", "alive;", {"headwater-close-after": DAY})
        self.write("PUT", f"unwritten/{stage}", "", {"headwater-close-after": DAY})

    def write_tenants(self) -> None:
        each = {"prefix": "/s/tenants/", "each": True, "streams": 2, "bytes": 1 << 20, "live_readers": 10}
        self.node.ok("POST /admin/quotas", each)
        for name in ("many/1", "many/2", "full/1"):
            self.write("PUT", f"tenants/{name}", "full;")

    def erase(self) -> None:
        """Leaves a run that is cut in two: a fork keeps its start, and its stream keeps its end."""
        node = self.node
        node.ok("PUT /s/cut", "", TEXT)
        inherited = node.ok("POST /s/cut", "inherited;", TEXT).offset
        start = node.ok("POST /s/cut", ERASED, TEXT).offset
        node.ok("POST /s/cut", "kept;", TEXT)
        node.ok("PUT /s/erased", ERASED, TEXT)
        node.ok("PUT /s/cut-fork", "", TEXT | {"stream-forked-from": "/s/cut", "stream-fork-offset": inherited})
        node.ok("POST /admin/streams/s/cut/trim", {"before": start})
        node.ok("DELETE /s/erased")
        node.purge()
        objects = [path for path in node.workspace.root.glob("store/data/**/*") if path.is_file()]
        assert not any(ERASED.encode() in path.read_bytes() for path in objects)

    def snapshots(self, directory: str) -> set[str]:
        return {path.name for path in self.node.workspace.root.glob(f"{directory}/snapshots/*")}

    def force_snapshots(self, *directories: str) -> None:
        """Changes the metadata until each directory has a new snapshot."""
        for directory in directories:
            before = self.snapshots(directory)
            while self.snapshots(directory) == before:
                self.node.ok("PUT /s/filler")
                self.node.ok("DELETE /s/filler")
        self.node.ok("POST /admin/nodes/1", {"slots": 2})

    def write_uncommitted(self) -> None:
        """Metadata changes stay in the Raft log, and appends stay in the WAL."""
        node = self.node
        self.write_endings("logged")
        node.ok("POST /admin/nodes/1", {"slots": 3, "labels": {"zone": "a", "rack": "r1"}})
        node.ok("POST /admin/quotas", {"prefix": "/s/tenants/full/", "bytes": len("full;")})
        limits = {"expires": "36500d", "request_rate": 1000, "byte_rate": 1 << 20}
        self.create_token("reader", "/s/plain", ["read"], limits)
        node.ok(f"DELETE /admin/tokens/{self.tokens['revoked']['id']}")
        node.ok(f"PATCH {SUBSCRIPTIONS}/changed", {"lease_ttl_ms": 5000})
        for name in ("deleted", "deleted-source"):
            node.ok(f"DELETE /s/{name}")
            del self.offsets[name]
        self.fork("late-fork", "fork", max(self.offsets["fork"]))
        self.write("PUT", "late-closed", "late;")
        self.write("PUT", "rooms/a/cursors", "joined;")
        self.write("PUT", "chats/logged", "")
        self.write("POST", "chats/logged", "placed;")
        for name in ("acked", "released"):
            self.claims[name] = node.ok(f"POST {SUBSCRIPTIONS}/{name}/claim", {"worker": "w1"}).json()
        self.write("POST", "late-closed", "last;", {"stream-closed": "true"})
        self.write("POST", "plain", "three;", {"stream-seq": "b"})
        self.write("POST", "producers", "q0;", producer("logged", 1, 0))
        self.write("POST", "producers", "q1;", producer("logged", 1, 1))
        node.ok("POST /s/json", {"n": 3}, JSON)
        assert not any(map(self.is_committed, ["plain", "producers", "json", "late-closed", "ended/logged-stopped"]))


def check_access(t: Transcript, workload: Workload, signed_url: str) -> None:
    t.http(200, "GET /admin/tokens")
    for name, stream, status in (
        ("reader", "plain", 200),
        ("reader", "fork", 403),
        ("expired", "plain", 401),
        ("revoked", "plain", 401),
    ):
        t.http(status, f"GET /s/{stream}", "", {"authorization": f"Bearer {workload.tokens[name]['token']}"})
    t.http(200, f"GET {signed_url}")
    t.http(200, "GET /s/__ds/streams?limit=3")


def check_history(t: Transcript, workload: Workload) -> None:
    first = min(workload.offsets["history"])
    for query, expected in (
        ("tail=1", "last\n"),
        (f"tail=5&before={first}", "early\n"),
        (f"since={workload.between}", "late\nlast\n"),
    ):
        assert t.http(200, f"GET /s/history?offset=-1&{query}").text == expected


def check_defaults_and_permissions(t: Transcript, workload: Workload) -> None:
    t.http(200, "GET /admin/defaults")
    t.http(201, "PUT /s/rooms/b/chat", "", TEXT)
    t.http(200, "HEAD /s/rooms/b/chat")
    assert "headwater-owner" in t.http(201, "PUT /s/chats/new", "", TEXT).headers
    token = TEXT | {"authorization": f"Bearer {workload.tokens['append-only']['token']}"}
    t.http(403, "POST /s/history", "", token | {"stream-closed": "true"})
    t.http(204, f"POST /s/history/__ds/trim?before={min(workload.offsets['history'])}")
    t.http(200, "GET /s/history")


def check_endings(t: Transcript) -> None:
    for stage in ("committed", "logged"):
        for reason in ("abandoned", "failed", "stopped"):
            refusal = t.http(409, f"POST /s/ended/{stage}-{reason}/__ds/renew")
            assert refusal.headers["headwater-close-reason"] == reason
        for kind in ("timed", "unwritten"):
            assert t.http(200, f"HEAD /s/{kind}/{stage}").headers["headwater-close-after"] == DAY
            t.http(204, f"POST /s/{kind}/{stage}/__ds/renew")


def check_quotas(t: Transcript) -> None:
    t.http(200, "GET /admin/quotas")
    t.settled("/admin/usage?prefix=/s/tenants/")
    t.http(200, "GET /s/tenants/many/__ds/usage")
    t.http(403, "PUT /s/tenants/many/3", "", TEXT)
    t.http(403, "POST /s/tenants/full/1", "more;", TEXT)


def check_changed_subscription(t: Transcript) -> None:
    """It has both changes, and its original settings are still known."""
    changed = t.http(200, f"PUT {SUBSCRIPTIONS}/changed", UNCHANGED).json()
    assert (changed["description"], changed["lease_ttl_ms"]) == ("committed", 5000)


def check_policy(t: Transcript) -> None:
    """The configuration, the failure mode, the audit trail and the rollback target are those that were stored."""
    t.cli("policy log --json")
    t.cli("policy config", text=True)
    t.http(429, "GET /s/plain", "", {"x-status": "429"})
    for name in ("refused", "panic"):
        t.http(201, f"PUT /s/{name}", "", TEXT)
        t.http(503, f"POST /s/{name}", "data;", TEXT)
    t.http(200, "POST /admin/policies/rollback")


def check_streams(t: Transcript, workload: Workload) -> None:
    for name, offsets in workload.offsets.items():
        t.http(200, f"HEAD /s/{name}")
        for offset, position in {"-1": 0, **offsets}.items():
            assert t.http(200, f"GET /s/{name}?offset={offset}").text == workload.contents[name][position:]
    assert t.http(200, "GET /s/json").json() == [{"n": 1}, {"n": 2}, {"n": 3}]
    assert t.http(200, f"GET /s/json?offset={workload.json_offset}").json() == [{"n": 3}]
    assert t.http(200, "GET /s/trimmed").text == "kept;"
    assert t.http(200, "GET /s/cut").text == "kept;"
    assert t.http(200, "GET /s/cut-fork").text == "inherited;"
    t.http(200, "HEAD /s/trimmed")
    t.http(410, f"GET /s/trimmed?offset={workload.trimmed_offset}")
    t.http(400, f"GET /s/plain?offset={workload.trimmed_offset}")
    t.http(404, "GET /s/deleted")
    t.http(410, "GET /s/deleted-source")
    for name in ("closed", "late-closed"):
        t.http(409, f"POST /s/{name}", "more;", TEXT)
    t.http(409, "POST /s/plain", "stale;", TEXT | {"stream-seq": "b"})
    t.http(204, "POST /s/plain", "four;", TEXT | {"stream-seq": "c"})
    for name, epoch, seq in (("committed", 3, 0), ("logged", 1, 1)):
        t.http(204, "POST /s/producers", "duplicate;", producer(name, epoch, seq))
        t.http(403, "POST /s/producers", "fenced;", producer(name, epoch - 1, 0))
        t.http(409, "POST /s/producers", "gap;", producer(name, epoch, seq + 2))
        t.http(200, "POST /s/producers", "next;", producer(name, epoch, seq + 1))
    t.http(200, "GET /s/producers")
    t.http(200, "GET /s/caf%c3%a9")
    t.http(204, "OPTIONS /s/plain")
    t.http(204, "DELETE /s/expires")


def check_subscriptions(t: Transcript, workload: Workload) -> None:
    t.http(409, f"POST {SUBSCRIPTIONS}/acked/claim", {"worker": "w2"})
    acks = [{"stream": "plain", "offset": min(workload.offsets["plain"])}]
    for name, action, status in (("acked", "ack", 200), ("released", "release", 204)):
        claim = workload.claims[name]
        body = {"wake_id": claim["wake_id"], "generation": claim["generation"], "acks": acks}
        t.http(
            status,
            f"POST {SUBSCRIPTIONS}/{name}/{action}",
            body,
            {"authorization": f"Bearer {claim['token']}"},
        )
    t.http(200, f"GET {SUBSCRIPTIONS}/acked")
    t.http(200, f"POST {SUBSCRIPTIONS}/released/claim", {"worker": "w2"})
    t.http(204, f"POST {SUBSCRIPTIONS}/acked/streams", {"streams": ["fork"]})
    t.http(204, f"DELETE {SUBSCRIPTIONS}/acked/streams/fork")
    t.http(200, f"GET {SUBSCRIPTIONS}/hook")
    t.http(401, f"POST {SUBSCRIPTIONS}/hook/callback", {"wake_id": "none", "generation": 1})
    t.http(204, f"DELETE {SUBSCRIPTIONS}/hook")


def start_workload(workspace: Workspace, wal_flags: str) -> tuple[Workload, str]:
    """Writes the committed part. Also returns the path and query of a signed URL."""
    (workspace.root / "flags").write_text(AUTH_FLAGS)
    flags = f"{wal_flags} --label zone=a --snapshot-every 100 --evict-after 2s {AUTH_FLAGS}"
    workload = Workload(Node(workspace, 1, flags).start())
    workload.write_committed()
    signed = workload.node.ok("POST /s/__ds/signed-urls", {"stream": "/s/plain", "expires_in": 3600}).json()
    return workload, f"/s/plain?{signed['url'].partition('?')[2]}"


def record(workspace: Workspace, name: str, wal_flags: str, database: Database | None = None) -> None:
    workload, signed_url = start_workload(workspace, wal_flags)
    node = workload.node
    keys = node.get("/s/__ds/jwks.json")
    # With a WAL store, the archive grows too slowly to reach its next snapshot.
    workload.force_snapshots(*([] if "--wal-store" in wal_flags else ["store/meta/*"]), node.data)
    workload.write_uncommitted()
    node.kill()
    if database:
        (workspace.root / "database.sql").write_text(database.dump())
    stores = [store for store in ("store", "wal", "database.sql") if (workspace.root / store).exists()]
    workspace.archive(name, node.data, "flags", *stores)

    t = Transcript(workspace, node.start())
    t.settled("/admin/policies")
    check_access(t, workload, signed_url)
    check_history(t, workload)
    check_streams(t, workload)
    check_defaults_and_permissions(t, workload)
    check_endings(t)
    check_quotas(t)
    assert t.http(200, "GET /s/__ds/jwks.json").json() == keys
    check_subscriptions(t, workload)
    check_changed_subscription(t)
    t.http(200, "GET /admin/nodes/1")
    t.http(204, "POST /s/trimmed", "new;", TEXT)
    t.http(200, "GET /admin/streams/s/trimmed")
    check_policy(t)
    t.cli(f"token revoke {workload.tokens['all']['id']} --json")
    t.http(401, "GET /s/plain")
    t.save(name)


def record_backup(workspace: Workspace) -> None:
    """The second, incremental backup of a cluster, taken while appends are only in the WAL."""
    workload, signed_url = start_workload(workspace, "--wal-form files")
    node, root = workload.node, workspace.root
    source = Transcript(workspace, node)
    source.cli(f"backup --to file://{ROOT}/backup")
    workload.write_uncommitted()
    source.cli(f"backup --to file://{ROOT}/backup")
    node.kill()
    for lost in (node.data, "store"):
        shutil.rmtree(root / lost)
    (root / "backup").rename(root / "store")
    workspace.archive("backup", "flags", "store")

    t = Transcript(workspace)
    t.cli(f"verify --store file://{ROOT}/store --json")
    restore = f"restore --store file://{ROOT}/store --data {node.data} --node-id 1"
    t.cli(f"{restore} --dry-run")
    t.cli(f"{restore} --yes")
    t.save("backup-restore")

    t = Transcript(workspace, node.start())
    t.settled("/admin/policies")
    check_access(t, workload, signed_url)
    check_history(t, workload)
    check_streams(t, workload)
    check_defaults_and_permissions(t, workload)
    check_endings(t)
    check_quotas(t)
    t.http(200, "GET /s/__ds/jwks.json")
    t.http(200, f"GET {SUBSCRIPTIONS}/hook")
    check_changed_subscription(t)
    check_policy(t)
    t.save("backup")


def record_files(workspace: Workspace) -> None:
    record(workspace, "wal-files", "--wal-form files")


def record_objects(workspace: Workspace) -> None:
    record(workspace, "wal-objects", "--wal-form objects")


def record_wal_store(workspace: Workspace) -> None:
    record(workspace, "wal-store", f"--wal-store file://{workspace.root}/wal")


def record_postgres(workspace: Workspace) -> None:
    """Both the store and the WAL store are tables."""
    initdb = shutil.which("initdb")
    assert initdb, "put PostgreSQL's programs on PATH"
    with Database(Path(initdb).resolve().parent) as database:
        workspace.store = database.url("store")
        record(workspace, "wal-postgres", f"--wal-store {database.url('wal')}", database)
