"""Deployments, standbys and the idle bill of `serve --single` on a simulated platform."""

import asyncio
import re
import shutil
import time
import traceback
from collections.abc import AsyncIterator, Awaitable, Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, asynccontextmanager
from dataclasses import dataclass
from statistics import median

import aiohttp
from bucket import Bucket
from hosting import Service
from network import HUB, Network, links
from s3 import monthly_cost
from settings import RESULTS, LabelledRow, Row, Settings
from testkit.client import Client
from testkit.processes import LOOPBACK, print_logs
from testkit.producer import Writers
from testkit.waiting import Failure

LOGS = RESULTS / "single"
# Keeps the cases from starting their containers at the same moment.
STAGGER_SECONDS = 5
INTERVAL_SECONDS = 0.1
# Without a takeover, an append takes a fraction of this.
NO_PAUSE_SECONDS = 1
STOP_LIMIT_SECONDS = 5
IDLE_LIMIT_DOLLARS, STANDBY_LIMIT_DOLLARS = 1.5, 5


def duration(settings: Settings) -> int:
    """Five minutes include one listing of the archive."""
    return settings.seconds or (30 if settings.quick else 300)


def producer_of(service: Service) -> Writers:
    client = Client(
        lambda: [service.url],
        service.token,
        retried=range(500, 600),
        timeout=10,
        retry_delay=INTERVAL_SECONDS,
        patience=120,
        observe=service.note_outcome,
    )
    return Writers(client, ["/events"], INTERVAL_SECONDS)


@asynccontextmanager
async def writing(producer: Writers) -> AsyncIterator[None]:
    """Writes during the block, and finishes the last append."""
    with producer:
        await asyncio.to_thread(producer.advance)
        yield
        await asyncio.to_thread(producer.finish)


async def deploy(service: Service, producer: Writers, count: int) -> Row:
    pauses = []
    async with writing(producer):
        for _ in range(count):
            start = time.monotonic()
            await service.deploy()
            await asyncio.to_thread(producer.advance)
            pauses.append(producer.pause(start))
    return {"deployments": count, "pause_s": max(pauses), "median_pause_s": median(pauses)}


async def one_deployment(service: Service, producer: Writers, _: Settings) -> Row:
    return await deploy(service, producer, 1)


async def all_deployments(service: Service, producer: Writers, _: Settings) -> Row:
    return await deploy(service, producer, len(service.hosts) - 1)


async def dropped_packets(service: Service, producer: Writers, _: Settings) -> Row:
    await service.network.drop(links(*service.hosts))
    return await deploy(service, producer, 1)


async def successor_dies(service: Service, producer: Writers, _: Settings) -> Row:
    async with writing(producer):
        successor = await service.start()
        await asyncio.to_thread(producer.advance)
        await asyncio.sleep(2)
        start = time.monotonic()
        successor.kill()
        await service.network.drop(links(successor.host, HUB, service.hosts[0]))
        await asyncio.to_thread(producer.advance)
        return {"pause_s": producer.pause(start)}


async def add_standby(service: Service, producer: Writers) -> None:
    """Makes the first container a standby, and waits until the probes have noticed."""
    await service.start()
    await asyncio.sleep(2)
    await asyncio.to_thread(producer.advance)


async def two_instances(service: Service, producer: Writers, settings: Settings) -> Row:
    async with writing(producer):
        await add_standby(service, producer)
        start = time.monotonic()
        service.readiness_changes = 0
        await asyncio.sleep(duration(settings))
        await asyncio.to_thread(producer.advance)
        return {
            "seconds": duration(settings),
            "pause_s": producer.pause(start),
            "readiness_changes": service.readiness_changes,
        }


async def idle(service: Service, producer: Writers, settings: Settings) -> Row:
    async with writing(producer):
        if len(service.hosts) > 1:
            await add_standby(service, producer)
    # The node still commits the appends, and cleans up after its start.
    await asyncio.sleep(15 if settings.quick else 60)
    service.readiness_changes = 0
    await service.bucket.requests()
    seconds = duration(settings)
    await asyncio.sleep(seconds)
    counts = await service.bucket.requests()
    rates = {kind: count / seconds for kind, count in counts.items()}
    return {
        "seconds": seconds,
        "dollars": monthly_cost(rates),
        "million_requests": sum(rates.values()) * 30 * 86400 / 1e6,
        "readiness_changes": service.readiness_changes,
    } | counts


@dataclass(frozen=True)
class Case:
    measure: Callable[[Service, Writers, Settings], Awaitable[Row]]
    # The highest acceptable value of each column.
    limits: Row
    # Without a cluster secret, the peer port stays on loopback.
    has_secret: bool = True
    # `None` is one more than the number of rounds.
    containers: int | None = 2


STABLE: Row = {"readiness_changes": 0}
# The longest cases start first.
CASES = {
    "deployments": Case(all_deployments, {"pause_s": 4}, containers=None),
    "idle-standby": Case(idle, STABLE, has_secret=False),
    "successor-dies": Case(successor_dies, {"pause_s": 45}),
    "idle": Case(idle, STABLE | {"dollars": IDLE_LIMIT_DOLLARS}, has_secret=False, containers=1),
    "two-instances": Case(two_instances, STABLE | {"pause_s": NO_PAUSE_SECONDS}),
    "no-peer-port": Case(one_deployment, {"pause_s": 10}, has_secret=False),
    "dropped-packets": Case(dropped_packets, {"pause_s": 10}),
    "deployment": Case(one_deployment, {"pause_s": 4}),
}


def judge(row: Row, limits: Row) -> str:
    exceeded = [f"{column}>{limit}" for column, limit in limits.items() if row[column] > limit]
    return "EXCEEDED:" + ",".join(exceeded) if exceeded else "met"


async def run_case(name: str, service: Service, settings: Settings, delay: float) -> LabelledRow:
    await asyncio.sleep(delay)
    case = CASES[name]
    producer = producer_of(service)
    async with service.running():
        await service.start()
        row = await case.measure(service, producer, settings)
        verified = await asyncio.to_thread(producer.verify)
    warnings = [line for line in service.log_lines() if re.search(r"\b(WARN|ERROR)\b", line)]
    for line in warnings:
        print(f"{name}: {line}")
    row |= {
        "verified_appends": verified,
        "restarts": service.restarts,
        "warnings": len(warnings),
        "failed_stops": sum(code != 0 for _, code in service.stops),
        "longest_stop_s": max(seconds for seconds, _ in service.stops),
    }
    limits = case.limits | {"restarts": 0, "failed_stops": 0, "longest_stop_s": STOP_LIMIT_SECONDS}
    stops = ",".join(f"{seconds:.2f}" for seconds, _ in service.stops)
    return {"case": name, "limits": judge(row, limits), **row, "stops_s": stops}


async def prepare(name: str, settings: Settings, network: Network, stack: ExitStack) -> Service:
    """Gives the case a store of its own, so that its requests are counted separately."""
    case = CASES[name]
    logs = LOGS / name
    shutil.rmtree(logs, ignore_errors=True)
    logs.mkdir(parents=True)
    bucket = stack.enter_context(Bucket(LOOPBACK, logs))
    await bucket.start()
    count = case.containers or 1 + (settings.rounds or (3 if settings.quick else 20))
    hosts = [network.add_node() for _ in range(count)]
    for host in hosts:
        await network.share_port(host, bucket.port)
    return Service(settings.binary, network, bucket, hosts, case.has_secret)


async def cases(settings: Settings) -> AsyncIterator[LabelledRow]:
    """Runs the cases at the same time, because they mostly wait."""
    names = [name for name in CASES if not settings.cases or name in settings.cases]
    rows: dict[str, LabelledRow] = {}
    # Each case needs a thread to wait for its producer.
    asyncio.get_running_loop().set_default_executor(ThreadPoolExecutor(len(names)))
    with ExitStack() as stack:
        network = Network(stack, nodes=0)
        services = {name: await prepare(name, settings, network, stack) for name in names}
        runs = [
            asyncio.create_task(run_case(name, services[name], settings, STAGGER_SECONDS * number))
            for number, name in enumerate(names)
        ]
        for run in asyncio.as_completed(runs):
            try:
                row = await run
            # A failure must not cost the results of the other cases.
            except (RuntimeError, Failure, aiohttp.ClientError):
                traceback.print_exc()
                continue
            rows[str(row["case"])] = row
            yield row
    if "idle" in rows and "idle-standby" in rows:
        added = {"dollars": float(rows["idle-standby"]["dollars"]) - float(rows["idle"]["dollars"])}
        limits = judge(added, {"dollars": STANDBY_LIMIT_DOLLARS})
        yield {"case": "standby-alone", "limits": limits, **added}
    if failed := [name for name in names if name not in rows]:
        print_logs(*(LOGS / name / "timeline.log" for name in failed))
        raise RuntimeError(f"{', '.join(failed)} failed: see timeline.log below {LOGS}")
