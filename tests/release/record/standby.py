"""Records the files of a killed `--single` process, whose predecessor was standing by, and of earlier starts."""

import json

from node import ROOT, Json, Node, Workspace
from storage import Workload, check_endings
from testkit.waiting import eventually
from transcript import TEXT, Transcript

APP_TOKEN = "release-fixture-app-token-0123456789"
ADMIN_TOKEN = "release-fixture-admin-token-0123456789"
# The public key of RFC 8037, appendix A.
JWK = {"kty": "OKP", "crv": "Ed25519", "kid": "1", "x": "11qYAYKxCrfVS_7TyWQHOg7hcvPapiMlrwIaaPcHURo"}
# The record of a start has a hash of each kind of credential.
FLAGS = (
    f"--single --app-token-file {ROOT}/app-token --auth-max-staleness 60s --public-prefix /public/ "
    f"--public-admin --admin-token-file {ROOT}/admin-token --admin-read-token-file {ROOT}/read-token "
    f"--jwks {ROOT}/jwks.json --jwt-issuer app --jwt-audience streams"
)
FILES = {
    "flags": FLAGS,
    "app-token": APP_TOKEN,
    "admin-token": ADMIN_TOKEN,
    "read-token": "release-fixture-read-token-0123456789",
    "jwks.json": json.dumps({"keys": [JWK]}),
}
# Its create is only in a recent segment.
RECENT = "chats/only-in-the-wal"


def container(workspace: Workspace, data: str) -> Node:
    # The path of the JWKS is hashed, so it must not depend on the directory.
    node = Node(workspace, 1, FLAGS.replace(f"{ROOT}/", ""))
    node.data = data
    node.token = APP_TOKEN
    node.admin_token = ADMIN_TOKEN
    return node


def read_starts(workspace: Workspace) -> list[Json]:
    paths = (workspace.root / "store/starts").glob("?" * 32)
    return sorted((json.loads(path.read_text()) for path in paths), key=lambda start: start["number"])


def start(workspace: Workspace, data: str) -> Node:
    node = container(workspace, data).start()
    eventually("a complete start", lambda: read_starts(workspace)[-1]["is_complete"])
    return node


def write_starts(workspace: Workspace) -> Node:
    """Leaves the records of a first start, a failed one, a restore, a takeover and a return. Returns who serves."""
    start(workspace, "data-first").kill()

    # It waits 5 s for the session of the killed process.
    failed = container(workspace, "data-failed")
    failed.spawn()
    eventually("the record of the start", lambda: len(read_starts(workspace)) == 2)
    failed.kill()

    standby = start(workspace, "data-standby")
    successor = start(workspace, "data-stopped")
    eventually("a probe", (workspace.root / "store/standby/probe").exists)
    successor.process.terminate()
    successor.process.wait()
    eventually("the return", lambda: all(read_starts(workspace)[-1][key] for key in ("is_return", "is_complete")))
    return standby


def has_answered_a_probe(workspace: Workspace) -> bool:
    answer = json.loads((workspace.root / "store/standby/answer").read_text())
    probe = json.loads((workspace.root / "store/standby/probe").read_text())
    *_, standby, serving = (start["declaration"] for start in read_starts(workspace))

    is_current = answer["declaration"] == serving and probe["process"] == standby["process"]
    return bool(is_current and answer["status"] == "serving" and answer["probe"] == probe)


def is_stored(workspace: Workspace, directory: str, text: str) -> bool:
    paths = (workspace.root / "store" / directory).rglob("*")
    return any(text.encode() in path.read_bytes() for path in paths if path.is_file())


def check(t: Transcript, workload: Workload, signed_url: str) -> None:
    t.settled("/s/running-out")
    assert t.http(200, "HEAD /s/running-out").headers["headwater-close-reason"] == "abandoned"
    for name, offsets in workload.offsets.items():
        for offset, position in {"-1": 0, **offsets}.items():
            assert t.http(200, f"GET /s/{name}?offset={offset}").text == workload.contents[name][position:]
    t.http(404, "GET /s/deleted")
    t.http(200, f"GET {signed_url}")
    t.settled("/s/__ds/streams?order=desc&prefix=/s/ended/")
    t.http(200, "GET /admin/streams?prefix=/s/ended/committed-failed&order=desc")
    t.http(200, "GET /__ds/admin/streams?prefix=/s/ended/committed-failed")
    t.http(401, "GET /__ds/admin/cluster", "", {"authorization": f"Bearer {APP_TOKEN}"})
    t.http(401, "GET /__ds/metrics")
    check_endings(t)


def record(workspace: Workspace) -> None:
    for name, text in FILES.items():
        (workspace.root / name).write_text(text)

    standby = write_starts(workspace)
    workload = Workload(standby)
    workload.write("PUT", "plain", "first;")
    signed = standby.ok("POST /s/__ds/signed-urls", {"stream": "/s/plain", "expires_in": 3600}).json()
    standby.ok("POST /admin/defaults", {"prefix": "/s/chats/", "open_on_create": True, "close_after": "1d"})
    standby.ok("PUT /s/deleted", "gone;", TEXT)
    workload.write_endings("committed")

    node = start(workspace, "data-1")
    workload.node = node
    eventually("an answer to a probe", lambda: has_answered_a_probe(workspace))
    assert standby.send("GET /__ds/ready").status == 503
    standby.kill()
    workload.write_endings("logged")
    workload.write("POST", "plain", "second;")
    workload.write("PUT", "running-out", "silent;", {"headwater-close-after": "1"})
    node.ok("DELETE /s/deleted")
    workload.write("PUT", RECENT, "")
    workload.write("POST", RECENT, "recent;")
    node.kill()
    assert is_stored(workspace, "files", RECENT)
    assert not is_stored(workspace, "meta", RECENT), "the node was killed too late: record again"
    workspace.archive("wal-standby", node.data, *FILES, "store")

    t = Transcript(workspace, node.start())
    check(t, workload, f"/s/plain?{signed['url'].partition('?')[2]}")
    t.save("wal-standby")
