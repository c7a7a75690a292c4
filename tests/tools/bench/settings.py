"""Paths, options and output shared by the benchmarks."""

import os
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from statistics import median

HERE = Path(__file__).resolve().parent
TARGET = Path(os.environ["TARGET"])
RESULTS = TARGET / "bench"
MIB = 1 << 20

Row = dict[str, float]
# A row that may also have text.
LabelledRow = Mapping[str, float | str]


@dataclass(frozen=True)
class Settings:
    """Command-line options. `None` selects the benchmark's default."""

    binary: Path
    baseline: Path | None
    rounds: int | None
    seconds: int | None
    streams: int | None
    only: Sequence[int] = ()
    quick: bool = False
    tenants: int | None = None
    cases: Sequence[str] = ()
    clients: Sequence[str] = ()

    def selects(self, size: int) -> bool:
        """Whether to measure the row with this number of connections, readers or MiB."""
        return not self.only or size in self.only

    def repetitions(self, default: int) -> int:
        return self.rounds or (min(default, 3) if self.quick else default)


def medians(runs: dict[str, list[Row]]) -> Row:
    """The median of each column, prefixed with the name of its variant."""
    return {
        f"{name}_{column}": median(run[column] for run in rows)
        for name, rows in runs.items()
        for column in rows[0]
    }


def cell(value: float | str) -> str:
    if isinstance(value, str):
        return value
    return f"{value:.0f}" if value >= 100 else f"{value:.3g}"


def show(label: str, row: LabelledRow) -> None:
    cells = (f"{column}={cell(value)}" for column, value in row.items())
    print(f"{label}:", *cells, flush=True)
