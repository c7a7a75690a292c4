"""Checks how three nodes on a private network respond to faults."""

import argparse
import asyncio
import sys
import time
import traceback
from pathlib import Path

from cluster import others, private_cluster
from faults import FAULTS
from settings import RESULTS, TARGET, show
from workload import workload


class LimitExceeded(Exception):
    pass


async def check(name: str, binary: Path) -> None:
    fault = FAULTS[name]
    async with asyncio.timeout(240), private_cluster(binary, fault.store) as cluster:
        leader = await cluster.leader()
        suspects = [[leader, *others(leader)][role] for role in fault.suspects]
        async with workload(cluster, others(*suspects)) as work:
            await work.add_readers()
            # Lets the nodes measure their links.
            await asyncio.sleep(2)
            began = time.strftime("%T", time.gmtime())
            work.begin()
            figures = await fault.run(work, suspects[0])
            figures["exited"] = sum(n.process.poll() is not None for n in cluster.nodes.values()), 0
            show(name, {key: value for key, (value, _) in figures.items()})
            over = [f"{key} > {limit}" for key, (value, limit) in figures.items() if value > limit]
            if not over:
                # A pause that began late is still within its limit.
                await work.served()
        if over:
            raise LimitExceeded(f"{', '.join(over)} (fault at {began} UTC on nodes {suspects})")


async def passes(name: str, binary: Path) -> bool:
    [error] = await asyncio.gather(check(name, binary), return_exceptions=True)
    if error:
        traceback.print_exception(error, limit=0 if isinstance(error, LimitExceeded) else None)
    return not error


def main() -> None:
    parser = argparse.ArgumentParser(prog="tests/run long network", description=__doc__)
    parser.add_argument("names", nargs="*", help=f"by default, all of: {', '.join(FAULTS)}")
    parser.add_argument("--binary", type=Path, default=TARGET / "release/headwater")
    args = parser.parse_args()
    if unknown := set(args.names) - set(FAULTS):
        parser.error(f"unknown fault {min(unknown)}: expected one of {', '.join(FAULTS)}")
    if not (binary := args.binary.resolve()).is_file():
        parser.error(f"{binary} does not exist: run `cargo build --release`")
    RESULTS.mkdir(parents=True, exist_ok=True)
    if failed := [name for name in args.names or FAULTS if not asyncio.run(passes(name, binary))]:
        sys.exit(f"failed: {' '.join(failed)}")


if __name__ == "__main__":
    main()
