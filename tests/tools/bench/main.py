"""Runs benchmarks, prints one line per measurement and saves the rows as JSON."""

import argparse
import asyncio
import json
from collections.abc import AsyncIterator, Callable
from functools import partial
from pathlib import Path

import abandoned
import aged_footprint
import ageing
import backends
import baseline
import batched
import bill
import bulk
import chats
import chunks
import claims
import detector
import disk
import drains
import failover
import following
import footprint
import forwarding
import history
import instructions
import jobs
import labels
import large
import lifetime
import monitoring
import policies
import reads
import relays
import replicated
import replies
import restart
import s3
import security
import single
import tenant_instructions
import tenants
import traffic
import training
import wal_store
from settings import RESULTS, TARGET, LabelledRow, Settings, show

BENCHMARKS: dict[str, Callable[[Settings], AsyncIterator[LabelledRow]]] = {
    "appends": disk.appends,
    "batched-appends": batched.appends,
    "baseline": baseline.speed,
    "slow-flushes": disk.slow_flushes,
    "large-appends": large.appends,
    "small-beside-large": large.small_beside_large,
    "chunked-appends": chunks.appends,
    "claim-bytes": claims.response_bytes,
    "paced-streams": disk.paced_streams,
    "catch-up": disk.catch_up,
    "read-cpu": reads.cpu,
    "read-bytes": reads.wire_bytes,
    "delivery": disk.delivery,
    "forwarded-appends": forwarding.appends,
    "instructions": instructions.appends,
    "token-instructions": instructions.tokens,
    "remote-readers": forwarding.readers,
    "relayed-tokens": relays.tokens,
    "cluster-chats": relays.chats,
    "chat-scaling": relays.scaling,
    "idle-readers": footprint.idle_readers,
    "streams": footprint.streams,
    "replica": footprint.replica,
    "memory": footprint.memory,
    "aged-background": ageing.background,
    "aged-chats": aged_footprint.chats,
    "aged-devices": aged_footprint.devices,
    "aged-feeds": aged_footprint.feeds,
    "aged-restore": aged_footprint.restore,
    "aged-erasures": ageing.erasures,
    "lifetime-puts": partial(lifetime.one_process, "put"),
    "lifetime-chats": partial(lifetime.one_process, "closed"),
    "long-polls": lifetime.long_polls,
    "tokens": partial(security.costs, security.TOKENS, 60),
    "transports": partial(security.costs, security.TRANSPORTS, 24),
    "monitoring": monitoring.costs,
    "history-reads": history.reads,
    "history-cpu": history.cpu,
    "history-bytes": history.stored_bytes,
    "traffic": traffic.costs,
    "quota-appends": tenants.appends,
    "quota-creates": tenants.creates,
    "usage": tenants.usage,
    "tenant-instructions": tenant_instructions.appends,
    "signups": labels.signups,
    "label-memory": labels.memory,
    "neighbour": tenants.neighbour,
    "long-names": tenants.long_names,
    "s3-interval": s3.interval,
    "s3-tail": s3.tail,
    "s3-writers": s3.waiting_writers,
    "s3-background": s3.background,
    "s3-read": s3.cold_read,
    "s3-pages": reads.cold_pages,
    "s3-drain": drains.open_streams,
    "s3-failover": s3.failover,
    "auto-restore": restart.auto_restore,
    "single": single.cases,
    "wal-store": wal_store.everything,
    "database-latency": wal_store.database_latency,
    "database-rate": wal_store.database_rate,
    "first-token-s3": wal_store.first_token_s3,
    "ursula": replicated.beside_ursula,
    "first-token-disk": wal_store.first_token_disk,
    "first-token-flushes": wal_store.first_token_flushes,
    "chat-latency": partial(chats.first_token, True),
    "chat-latency-s3": partial(chats.first_token, False),
    "chat-rate": chats.rate,
    "chat-share": chats.share,
    "chat-memory": chats.memory,
    "chat-peers": chats.peer_requests,
    "chat-puts": chats.puts,
    "chat-bucket": chats.one_node_on_bucket,
    "cluster-bill": bill.three_nodes,
    "regional-bill": bill.regions,
    "policy-test": policies.test_loop,
    "policy-cost": policies.stream_cost,
    "abandoned": partial(abandoned.replies, False),
    "abandoned-released": partial(abandoned.replies, True),
    "replies": replies.times,
    "backend-cpu": backends.beside_redis,
    "backend-capacity": backends.capacity,
    "backend-follow": following.beside_redis,
    "backend-latency": replies.with_and_without_batches,
    "concurrent-appends": bulk.concurrent_appends,
    "python-list": bulk.python_listing,
    "python-read": bulk.python_reading,
    "copy-chats": bulk.copied_chats,
    "job-memory": jobs.memory,
    "failover-disk": partial(failover.rounds, failover.kill, "disk"),
    "failover-database": partial(failover.rounds, failover.kill, "database"),
    "failover-bucket": partial(failover.rounds, failover.kill, "s3"),
    "failover-vanish": partial(failover.rounds, failover.vanish, "disk"),
    "failover-backlog": partial(failover.rounds, failover.kill_with_backlog, "s3"),
    "alarms-busy": partial(detector.false_alarms, detector.busy_host, 600),
    "alarms-network": partial(detector.false_alarms, detector.poor_network, 600),
    "alarms-stopped": partial(detector.false_alarms, detector.all_stopped, 10),
    "idle-cpu": detector.idle_cpu,
    "training": training.everything,
}


async def run(name: str, settings: Settings) -> None:
    rows = []
    async for row in BENCHMARKS[name](settings):
        show(name, row)
        rows.append(row)
    (RESULTS / f"{name}.json").write_text(json.dumps(rows, indent=2))


def main() -> None:
    parser = argparse.ArgumentParser(prog="tests/tools/bench/run", description=__doc__)
    parser.add_argument("names", nargs="+", choices=[*BENCHMARKS, "charts", "failover-chart"])
    parser.add_argument("--binary", type=Path, default=TARGET / "release/headwater")
    parser.add_argument("--baseline", type=Path, help="another build to compare with")
    parser.add_argument("--rounds", type=int, help="repetitions, kills or deployments")
    parser.add_argument("--seconds", type=int, help="duration of each load")
    parser.add_argument(
        "--streams",
        type=int,
        help="the number of streams, where a benchmark has many",
    )
    parser.add_argument("--tenants", type=int, help="the number of tenants, where a benchmark has many")
    parser.add_argument(
        "--only",
        type=int,
        nargs="+",
        default=(),
        metavar="N",
        help="only the rows with this many connections, readers, replies, streams, nodes or MiB",
    )
    parser.add_argument("--cases", nargs="+", default=(), choices=single.CASES, help="for `single`")
    parser.add_argument(
        "--clients", nargs="+", default=(), choices=replies.PROGRAMS, help="for `replies` and `backend-*`"
    )
    parser.add_argument("--quick", action="store_true", help="fewer and shorter runs")
    args = parser.parse_args()
    for binary in (args.binary, args.baseline):
        if binary and not binary.is_file() and BENCHMARKS.keys() & args.names:
            parser.error(f"{binary} does not exist: run `cargo build --release`")
    settings = Settings(
        args.binary.resolve(),
        args.baseline and args.baseline.resolve(),
        args.rounds,
        args.seconds,
        args.streams,
        args.only,
        args.quick,
        args.tenants,
        args.cases,
        args.clients,
    )
    RESULTS.mkdir(parents=True, exist_ok=True)
    for name in args.names:
        if name not in BENCHMARKS:
            # matplotlib takes a second to import.
            import charts

            (charts.draw if name == "charts" else charts.draw_failover)()
        else:
            asyncio.run(run(name, settings))


if __name__ == "__main__":
    main()
