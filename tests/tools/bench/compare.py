"""Compares the cost of appends between clusters, in short alternating rounds."""

from collections.abc import Sequence
from dataclasses import dataclass, field
from statistics import mean, stdev

import load
from servers import Server
from settings import Row, Settings

CONNECTIONS = STREAMS = 64


@dataclass
class Variant:
    """A cluster whose last node receives the load."""

    nodes: list[Server]
    headers: dict[str, str] = field(default_factory=dict)

    async def run(self, seconds: int) -> Row:
        url = self.nodes[-1].url
        return await load.wrk(url, CONNECTIONS, STREAMS, seconds, self.headers)

    def cpu_seconds(self) -> float:
        return sum(node.cpu_seconds() for node in self.nodes)


async def measure(variant: Variant, seconds: int) -> Row:
    before = variant.cpu_seconds()
    row = await variant.run(seconds)
    return row | {"cpu_us": (variant.cpu_seconds() - before) * 1e6 / row["requests"]}


def ratio(rounds: list[Row], baseline: list[Row], key: str) -> tuple[float, float]:
    """Returns the mean ratio of paired rounds and its standard error."""
    ratios = [a[key] / b[key] for a, b in zip(rounds, baseline, strict=True)]
    return mean(ratios), stdev(ratios) / len(ratios) ** 0.5


async def compare(
    variants: Sequence[Variant], rounds: int, settings: Settings
) -> list[Row]:
    """Returns one row for each variant. The first is the baseline."""
    for variant in variants:
        await variant.run(3)
    before = [variant.cpu_seconds() for variant in variants]
    results: list[list[Row]] = [[] for _ in variants]
    for number in range(settings.rounds or rounds):
        for turn in range(len(variants)):
            index = (number + turn) % len(variants)
            results[index].append(await measure(variants[index], settings.seconds or 1))
    rows: list[Row] = []
    for variant, cpu, own in zip(variants, before, results):
        rate_ratio, standard_error = ratio(own, results[0], "rate")
        cpu_ratio, cpu_standard_error = ratio(own, results[0], "cpu_us")
        requests = sum(row["requests"] for row in own)
        rows.append(
            {
                "rate": mean(row["rate"] for row in own),
                "ratio": rate_ratio,
                "standard_error": standard_error,
                # Includes the background work between the variant's rounds.
                "cpu_us": (variant.cpu_seconds() - cpu) * 1e6 / requests,
                "cpu_ratio": cpu_ratio,
                "cpu_standard_error": cpu_standard_error,
            }
        )
    return rows
