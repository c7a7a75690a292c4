"""Checks that no client can push a node past its memory limit, or lock out a well-behaved neighbour.

Each case prints one line. With several nodes, its figures are those of the owner and then of the forwarders.
"""

import argparse
import asyncio
import fnmatch
import gc
import resource
import shutil
import sys
import time
import traceback
from collections.abc import Callable
from functools import partial
from pathlib import Path

from full_node import FULL_NODE
from named import NAMED
from namespace import NoNamespace, enter_namespace
from pairs import PairLoad, all_pairs
from settings import RESULTS, TARGET
from spread import SPREAD
from testkit.processes import print_logs
from tls import TLS
from trial import Load, Options, run_trial

PAIRS = {pair.name: partial(PairLoad, pair) for pair in all_pairs()}
CASES: dict[str, Callable[[], Load]] = {**NAMED, **FULL_NODE, **SPREAD, **TLS, **PAIRS}
LOGS = TARGET / "tmp/overload"
# Twice a node's deadline, but less than the 30 s after which it drops a stalled client.
PATIENCE = 20
# A node's default for --max-connections follows from its limit, so all machines should have the same.
FEWEST_FILES, MOST_FILES = 10_000, 20_000


def passes(name: str, options: Options) -> bool:
    began, load, logs = time.monotonic(), CASES[name](), LOGS / name
    shutil.rmtree(logs, ignore_errors=True)
    logs.mkdir(parents=True)
    enter_namespace(load.socket_buffer)

    try:
        summary, failures = asyncio.run(run_trial(load, options, logs))
    except Exception:  # noqa: BLE001 - The other cases must still run.
        summary, failures = "no result", [traceback.format_exc()]
    else:
        # An exception has already printed them.
        if failures:
            print_logs(*logs.glob("*.log"))

    print(f"{'FAIL' if failures else 'ok  '} {name} ({time.monotonic() - began:.0f} s): {summary}", flush=True)
    if failures:
        print(*(f"       {line}" for line in [*failures, f"the logs are in {logs}"]), sep="\n", flush=True)
    else:
        shutil.rmtree(logs)
    return not failures


def set_file_limit() -> None:
    _, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    if hard < FEWEST_FILES:
        sys.exit(f"the overload suite needs {FEWEST_FILES} open files, but `ulimit -Hn` is {hard}")
    resource.setrlimit(resource.RLIMIT_NOFILE, (min(hard, MOST_FILES),) * 2)


def main() -> None:
    parser = argparse.ArgumentParser(prog="tests/overload/run", description=__doc__)
    parser.add_argument("names", nargs="*", help="cases, or patterns such as 'sse-*'; by default, all")
    parser.add_argument("--list", action="store_true", help="print the names of the cases instead of running them")
    parser.add_argument("--binary", type=Path, default=TARGET / "release/headwater", help="default: %(default)s")
    parser.add_argument(
        "--discount-executable",
        action="store_true",
        help="subtract mapped files from the peak, for an unoptimised binary, which is much larger",
    )
    parser.add_argument(
        "--patience",
        type=int,
        default=PATIENCE,
        metavar="SECONDS",
        help="how long a well-behaved request may take with its retries; default: %(default)s",
    )
    args = parser.parse_intermixed_args()

    names = []
    for pattern in args.names or ["*"]:
        if not (matches := fnmatch.filter(CASES, pattern)):
            parser.error(f"unknown case {pattern}: --list prints the names")
        names += matches
    if args.list:
        print(*names, sep="\n")
        return
    if not (binary := args.binary.resolve()).is_file():
        parser.error(f"{binary} does not exist: run `cargo build --release`")

    set_file_limit()
    RESULTS.mkdir(parents=True, exist_ok=True)
    # By default, the collector would keep scanning the tasks of thousands of clients.
    gc.set_threshold(100_000)
    options = Options(binary, args.discount_executable, args.patience)
    try:
        outcomes = [passes(name, options) for name in names]
    except NoNamespace as error:
        sys.exit(str(error))

    print(f"{outcomes.count(True)} passed, {outcomes.count(False)} failed")
    sys.exit(0 if all(outcomes) else 1)


if __name__ == "__main__":
    main()
