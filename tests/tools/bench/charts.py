"""Draws the charts of docs/performance.md from the saved results."""

import json
from statistics import median

from matplotlib import rc_context
from matplotlib.axes import Axes
from matplotlib.figure import Figure
from settings import HERE, RESULTS, Row

IMAGES = HERE.parents[2] / "docs/images"
BLUE, GREY = "#1769aa", "#a0a7b0"
FAILOVERS = {
    "disk": "kill -9, local disk",
    "database": "kill -9, WAL in PostgreSQL",
    "bucket": "kill -9, S3 at 30 ms",
    "vanish": "Host vanishes",
    "backlog": "kill -9, 2,000 streams, throttled S3",
}


def results(name: str) -> list[Row]:
    path = RESULTS / f"{name}.json"
    if not path.exists():
        raise SystemExit(f"cannot draw the results of `{name}`: run that benchmark first")
    return list(json.loads(path.read_text()))


def save(figure: Figure, name: str) -> None:
    for axes in figure.axes:
        axes.spines[["top", "right"]].set_visible(False)
    IMAGES.mkdir(exist_ok=True)
    # Keeps an SVG small, and the same for the same results.
    with rc_context({"svg.fonttype": "none", "svg.hashsalt": name}):
        figure.savefig(IMAGES / name, dpi=110, metadata={"Date": None})


def two_digits(value: float) -> str:
    rounded = float(f"{value:.2g}")
    return f"{rounded:,.0f}" if rounded >= 10 else f"{rounded:#.2g}"


def bars(axes: Axes, rows: list[Row], key: str, title: str) -> None:
    for server, shift, colour in ("Headwater", -0.2, BLUE), ("Electric", 0.2, GREY):
        values = [row[f"{server.lower()}_{key}"] for row in rows]
        positions = [index + shift for index in range(len(rows))]
        drawn = axes.barh(positions, values, 0.4, color=colour, label=server)
        axes.bar_label(drawn, fmt=two_digits, padding=3)
    axes.set(title=title, xticks=[], xmargin=0.2)


def draw() -> None:
    rows = results("appends")
    figure = Figure((9, 3.6), layout="constrained")
    rate, latency = figure.subplots(1, 2, sharey=True)
    bars(rate, rows, "rate", "Appends of 1 KiB per second")
    bars(latency, rows, "p99_ms", "p99 latency, ms")
    labels = [f"{row['connections']} / {row['streams']:,}" for row in rows]
    rate.set_yticks(range(len(rows)), labels)
    rate.set_ylabel("Connections / streams")
    rate.invert_yaxis()
    latency.legend(frameon=False, loc="upper right")
    save(figure, "appends.png")

    rows = results("s3-interval")
    figure = Figure((7, 3.2), layout="constrained")
    axes = figure.subplots()
    points = [(row["p50_ms"], row["dollars"]) for row in rows]
    axes.plot(*zip(*points, strict=True), "o-", color=BLUE)
    for row, point in zip(rows, points, strict=True):
        label = f"{row['interval_ms']} ms"
        axes.annotate(label, point, (6, 6), textcoords="offset points")
    axes.margins(0.12)
    axes.set(xlabel="Median append latency, ms", ylabel="Dollars per month")
    axes.set(title="One node at 100 appends/s, by --wal-interval", xlim=0, ylim=0)
    save(figure, "s3-cost.png")


def draw_failover() -> None:
    figure = Figure((7, 3.2), layout="constrained")
    axes = figure.subplots()
    cases = [results(f"failover-{name}") for name in FAILOVERS]
    for leader, (label, colour) in enumerate([("Follower", BLUE), ("Leader", GREY)]):
        values = [median(r["pause_s"] for r in rows if r["leader"] == leader) for rows in cases]
        positions = [index - 0.2 + 0.4 * leader for index in range(len(cases))]
        drawn = axes.barh(positions, values, 0.4, color=colour, label=label)
        axes.bar_label(drawn, fmt=two_digits, padding=3)
    axes.set(title="Seconds without an acknowledged append", xticks=[], xmargin=0.2)
    axes.set_yticks(range(len(cases)), FAILOVERS.values())
    axes.invert_yaxis()
    axes.legend(frameon=False, loc="upper right")
    save(figure, "failover.svg")
