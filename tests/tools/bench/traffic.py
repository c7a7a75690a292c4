"""The CPU time per append with traffic statistics, against `--no-traffic-stats`."""

from collections.abc import AsyncIterator
from contextlib import ExitStack
from dataclasses import dataclass, replace

import load
from compare import CONNECTIONS, STREAMS, Variant, compare
from servers import Testbed
from settings import Row, Settings

# Nodes sample every 2 s, so each turn pays for one sample.
TURN_SECONDS = 2
# The second shows the noise.
HAS_STATISTICS = False, False, True


@dataclass
class RotatingVariant(Variant):
    """Continues where its last turn ended, so that all streams stay active."""

    streams: int = STREAMS
    is_forwarded: bool = False
    sent: int = 0

    async def run(self, seconds: int) -> Row:
        url = self.nodes[self.is_forwarded].url
        row = await load.wrk(url, CONNECTIONS, self.streams, seconds, start=self.sent)
        self.sent += int(row["requests"])
        return row

    async def active_streams(self) -> float:
        async with load.session() as http:
            response = await http.get(f"{self.nodes[0].admin}/admin/top?limit=1")
            return float((await response.json())["total"]["streams"])


async def start(
    testbed: Testbed, settings: Settings, streams: int, has_statistics: bool
) -> RotatingVariant:
    flags = ["--routing=forward", f"--max-open={2 * streams}"]
    flags += [] if has_statistics else ["--no-traffic-stats"]
    nodes = await testbed.cluster(settings.binary, 2, *flags, joining=["--slots=0"])
    await load.create(nodes[0].url, streams)
    variant = RotatingVariant(nodes, streams=streams)
    # The first append opens a stream.
    while variant.sent < streams:
        await variant.run(TURN_SECONDS)
    return variant


async def costs(settings: Settings) -> AsyncIterator[Row]:
    """`cpu_ratio` covers a cluster's own turns. `cpu_us` also has the idle time between them."""
    settings = replace(settings, seconds=settings.seconds or TURN_SECONDS)
    for streams in filter(settings.selects, (STREAMS, settings.streams or 100_000)):
        with ExitStack() as stack:
            variants = [
                await start(stack.enter_context(Testbed()), settings, streams, is_on)
                for is_on in HAS_STATISTICS
            ]
            for is_forwarded in False, True:
                for variant in variants:
                    variant.is_forwarded = is_forwarded
                rows = await compare(variants, settings.repetitions(9), settings)
                for variant, is_on, row in zip(variants, HAS_STATISTICS, rows):
                    case = {"streams": streams, "forwarded": is_forwarded, "on": is_on}
                    yield case | row | {"active": await variant.active_streams()}
