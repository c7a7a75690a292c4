"""Appends in batches, beside single appends to ElectricSQL's server. Each side has its best of three loads."""

import json
from collections.abc import AsyncIterator

import disk
import load
from servers import Testbed
from settings import Row, Settings, medians, show

ENTRIES = 64
STREAMS = 64
BATCH_CONNECTIONS = 4, 16, 64
SINGLE_CONNECTIONS = 16, 64, 256


async def batch_rate(settings: Settings, connections: int) -> Row:
    with Testbed() as testbed:
        [server] = await testbed.cluster(settings.binary, 1)
        report = await load.output(
            settings.binary,
            "bench",
            f"--url={server.url}",
            f"--batch={ENTRIES}",
            f"--streams={STREAMS}",
            f"--connections={connections}",
            f"--duration={settings.seconds or 3}s",
            "--no-baseline",
            "--json",
        )
    [row] = [row for row in json.loads(report)["rows"] if row["what"] == "append"]
    if row["errors"]:
        raise RuntimeError(f"{row['errors']} batches failed")
    return {"rate": row["per_second"], "p99_ms": row["p99_ms"]}


async def single_rate(settings: Settings, connections: int) -> Row:
    with Testbed() as testbed:
        server = await testbed.electric()
        return await disk.append_load(settings, connections, STREAMS, 1, server)


async def appends(settings: Settings) -> AsyncIterator[Row]:
    workloads = {
        "headwater": (batch_rate, BATCH_CONNECTIONS),
        "electric": (single_rate, SINGLE_CONNECTIONS),
    }
    runs: dict[str, list[Row]] = {name: [] for name in workloads}
    for number in range(settings.repetitions(5)):
        for name in sorted(workloads, reverse=number % 2 == 1):
            measure, loads = workloads[name]
            rows = [await measure(settings, connections) for connections in loads]
            runs[name].append(max(rows, key=lambda row: row["rate"]))
            show(f"  {name}", runs[name][-1])
    row = medians(runs)
    yield {"ratio": row["headwater_rate"] / row["electric_rate"]} | row
