"""The instructions that labels, rates and meters add to an append."""

import asyncio
import shutil
from collections.abc import AsyncIterator, Sequence
from pathlib import Path
from statistics import median

import labels
import load
from compare import STREAMS
from instructions import PROFILES, control, restart_under_callgrind, take_count
from servers import Server, Testbed
from settings import LabelledRow, Settings

NAMES = "/t/%d/s"
# To each stream, in each round.
APPENDS = 10
NODE_LABELS = "--label=region=eu", "--label=pool=shared"

RULES_WITH_LABELS = """
[[place]]
prefix = "/t/"
when = { plan = "enterprise" }
same = ["region", "pool"]

[[place]]
prefix = "/t/"
same = ["region"]
require = { pool = "shared" }
nodes-per-tenant = 2

[[route]]
when = { status = "suspended" }
operations = ["create", "append"]
action = "reject"
reason = "this account is suspended"
"""

RULES_WITHOUT_LABELS = """
[[place]]
prefix = "/t/"
require = { pool = "shared" }

[[route]]
prefix = "/t/suspended/"
action = "reject"
reason = "this account is suspended"
"""

# Too high to refuse a request.
RATES = "--each", "--request-rate=1000000", "--byte-rate=1GiB"


async def count(
    settings: Settings, binary: Path, name: str, *, rules: str = "", prefixes: int = 0, quota: Sequence[str] = ()
) -> float:
    """The instructions of a 1 KiB append on one node. Its profile is kept under `name`."""
    with Testbed() as testbed:
        nodes = await testbed.cluster(binary, 1, "--evict-after=60s", *NODE_LABELS)
        [node] = nodes
        admin = f"--admin={node.admin}"

        await labels.label_tenants(node, prefixes)
        if rules:
            file = testbed.path / "rules.toml"
            file.write_text(rules)
            await load.output(binary, "policy", "deploy", file, admin)
        if quota:
            await load.output(binary, "quota", "set", *quota, admin)
        await load.create(node.url, STREAMS, NAMES)

        await node.stop()
        await restart_under_callgrind(nodes)
        return await count_on(node, name, settings.repetitions(3))


async def count_on(node: Server, name: str, rounds: int) -> float:
    """Sends a fixed number of appends, because wrk does not count those that it leaves in flight."""
    body = bytes(1024)

    async def write(stream: int) -> None:
        for _ in range(APPENDS):
            url = node.url + NAMES % stream
            await http.post(url, data=body, skip_auto_headers=["Accept", "Accept-Encoding", "User-Agent"])

    async def write_all() -> None:
        await asyncio.gather(*map(write, range(STREAMS)))

    async with load.session() as http:
        await write_all()
        await control([node], "instrumentation", "on")
        await write_all()

        counts = []
        for _ in range(rounds):
            await control([node], "zero")
            await write_all()
            await control([node], "dump")
            counts.append(take_count(node, name) / (STREAMS * APPENDS))

    return median(counts)


def compared(case: str, instructions: float, base: float, limit: float) -> LabelledRow:
    ratio = instructions / base
    verdict = "met" if ratio <= limit else "missed"
    return {"case": case, "instructions": instructions, "base": base, "ratio": f"{ratio:.3f}", "limit": verdict}


async def appends(settings: Settings) -> AsyncIterator[LabelledRow]:
    shutil.rmtree(PROFILES, ignore_errors=True)
    PROFILES.mkdir()
    binary, prefixes = settings.binary, settings.tenants or labels.PREFIXES

    default = await count(settings, binary, "default")
    labelled = await count(settings, binary, "labels", rules=RULES_WITH_LABELS, prefixes=prefixes)
    yield compared("labels", labelled, default, 1.1)

    metered = await count(settings, binary, "rate-and-meter", quota=("/t/", *RATES))
    yield compared("rate-and-meter", metered, default, 1.05)

    elsewhere = await count(settings, binary, "quota-elsewhere", quota=("/other/", *RATES))
    yield compared("quota-elsewhere", elsewhere, default, 1.01)

    if settings.baseline:
        yield compared("default", default, await count(settings, settings.baseline, "old-default"), 1.01)

        rules = await count(settings, binary, "rules", rules=RULES_WITHOUT_LABELS)
        old_rules = await count(settings, settings.baseline, "old-rules", rules=RULES_WITHOUT_LABELS)
        yield compared("rules-without-labels", rules, old_rules, 1.01)
