"""Appends in batches, beside the best rate of single appends to ElectricSQL's server."""

import json
from collections.abc import AsyncIterator

import disk
import load
from servers import Testbed
from settings import Row, Settings, medians, show

ENTRIES = 64
STREAMS = 64
BATCH_CONNECTIONS = 8
SINGLE_CONNECTIONS = 16, 64, 256


async def batch_rate(settings: Settings) -> Row:
    with Testbed() as testbed:
        [server] = await testbed.cluster(settings.binary, 1)
        report = await load.output(
            settings.binary,
            "bench",
            f"--url={server.url}",
            f"--batch={ENTRIES}",
            f"--streams={STREAMS}",
            f"--connections={BATCH_CONNECTIONS}",
            f"--duration={settings.seconds or 5}s",
            "--no-baseline",
            "--json",
        )
    [row] = [row for row in json.loads(report)["rows"] if row["what"] == "append"]
    if row["errors"]:
        raise RuntimeError(f"{row['errors']} batches failed")
    return {"rate": row["per_second"], "p99_ms": row["p99_ms"]}


async def best_single_rate(settings: Settings) -> Row:
    rows = []
    for connections in SINGLE_CONNECTIONS:
        with Testbed() as testbed:
            server = await testbed.electric()
            row = await disk.append_load(settings, connections, STREAMS, 1, server)
        rows.append(row)
    return max(rows, key=lambda row: row["rate"])


async def appends(settings: Settings) -> AsyncIterator[Row]:
    workloads = {"headwater": batch_rate, "electric": best_single_rate}
    runs: dict[str, list[Row]] = {name: [] for name in workloads}
    for number in range(settings.repetitions(3)):
        for name in sorted(workloads, reverse=number % 2 == 1):
            runs[name].append(await workloads[name](settings))
            show(f"  {name}", runs[name][-1])
    row = medians(runs)
    yield {"ratio": row["headwater_rate"] / row["electric_rate"]} | row
