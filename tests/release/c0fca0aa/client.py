"""Uses the public items that `headwater_client` 0.1.5 added. Type-checked, never run."""

from headwater_client import AsyncHeadwater, Headwater


def connect(batch_delay: float | None) -> None:
    Headwater("url", batch_delay=batch_delay)
    AsyncHeadwater("url", batch_delay=batch_delay)
