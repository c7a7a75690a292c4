"""Records the compatibility fixtures of a release. See ../README.md."""

import argparse
import hashlib
import shutil
import subprocess
import tempfile
from collections.abc import Callable
from pathlib import Path

import additions
import aged
import earlier
import flags
import health
import interfaces
import operations
import owner
import peers
import restored
import standby
import storage
import turns
from node import Workspace

SCENARIOS: dict[str, Callable[[Workspace], None]] = {
    "additions": additions.record,
    "flags": flags.record,
    "offline": interfaces.record_offline,
    "admin": interfaces.record_admin,
    "cli": interfaces.record_cli,
    "operations": operations.record,
    "wal-files": storage.record_files,
    "wal-objects": storage.record_objects,
    "wal-store": storage.record_wal_store,
    "wal-postgres": storage.record_postgres,
    "wal-aged": aged.record,
    "wal-restored": restored.record,
    "wal-standby": standby.record,
    "turns": turns.record,
    "backup": storage.record_backup,
    "set-aside": health.record,
    "peer-leader": peers.record_leader,
    "peer-follower": peers.record_follower,
    "peer-owner": owner.record,
}


def record_policy(binary: Path, source: Path, out: Path) -> None:
    """Keeps a component for each WIT version, their scenarios, and the source that `policy new` generates."""
    policy = out / "policy"
    with tempfile.TemporaryDirectory() as crate:
        command = [str(binary), "policy", "new", "pinned", "--dir", crate, "--sdk", str(source)]
        subprocess.run(command, env={}, check=True, capture_output=True)
        shutil.copytree(Path(crate) / "src", policy)
    shutil.copy(source / "guest/prebuilt/zone-affinity.wasm", policy / "policy.wasm")
    shutil.copy(source / "guest/zone-affinity/scenarios/zones.toml", policy / "scenarios.toml")
    shutil.copy(source / "guest/prebuilt/probe.wasm", policy / "configured.wasm")
    shutil.copy(source / "guest/probe/scenarios/inputs.toml", policy / "configured.toml")
    command = [str(binary), "policy", "build", "configured.wasm", "--fuel", "2", "--out", "budgeted.wasm"]
    subprocess.run(command, cwd=policy, env={}, check=True, capture_output=True)


def write_checksums(out: Path) -> str:
    """Writes SHA256SUMS and returns its own digest."""
    files = sorted(path for path in out.rglob("*") if path.is_file())
    sums = "".join(f"{hashlib.sha256(f.read_bytes()).hexdigest()}  {f.relative_to(out)}\n" for f in files)
    (out / "SHA256SUMS").write_text(sums)
    return hashlib.sha256(sums.encode()).hexdigest()


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binary", type=Path, help="the released headwater binary")
    parser.add_argument("source", type=Path, help="a checkout of the release")
    parser.add_argument("out", type=Path, help="the fixture directory to create, beside those of earlier releases")
    parser.add_argument("scenarios", nargs="+", choices=SCENARIOS, help="those that show what the release changed")
    parser.add_argument("--clients", type=Path, help="a directory with client.py and client.ts, to pin as they are")
    args = parser.parse_args()
    binary, out = args.binary.resolve(), args.out.resolve()
    if out.exists():
        parser.error(f"{out} already exists: fixtures are never overwritten")
    out.mkdir(parents=True)

    record_policy(binary, args.source.resolve(), out)
    shutil.copytree(args.source / "wit", out / "wit", ignore=shutil.ignore_patterns("*.md"))
    if args.clients:
        shutil.copytree(args.clients, out, dirs_exist_ok=True)
    for name in args.scenarios:
        with Workspace(binary, args.source.resolve(), out) as workspace:
            SCENARIOS[name](workspace)
    earlier.remove_repeated(out)
    print(f"digest of SHA256SUMS: {write_checksums(out)}")


if __name__ == "__main__":
    main()
