"""Appends and creates of this build, to those of another."""

from collections.abc import AsyncIterator
from contextlib import ExitStack

from compare import Variant, compare
from history import builds, start
from settings import Row, Settings
from tenants import Creates

CREATES_PER_ROUND = 5_000


async def speed(settings: Settings) -> AsyncIterator[Row]:
    for is_creates in (False, True):
        with ExitStack() as stack:
            nodes = [(await start(stack, binary))[1] for binary in builds(settings)]
            variants = [
                Creates([node], tenants=CREATES_PER_ROUND) if is_creates else Variant([node])
                for node in nodes
            ]
            rows = await compare(variants, 12, settings)
        for number, row in enumerate(rows):
            yield {"creates": is_creates, "baseline": number < 2} | row
