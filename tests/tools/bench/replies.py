"""How far a reply lags behind its model with our TypeScript and Python clients, and how soon a stop reaches the model."""

import json
import sys
from collections.abc import AsyncIterator, Sequence
from dataclasses import astuple, dataclass
from statistics import median, quantiles

import load
from bucket import Bucket
from servers import Testbed
from settings import HERE, LabelledRow, Row, Settings

DELAY_MS = 45
TOKENS_PER_SECOND = 80
STOPS = 8
LIMITS = {"delay_in_appends": 3, "end_max_ms": 500, "stop_writing_max_ms": 500, "stop_silent_max_ms": 2000}
MAX_ADDED_MS = 25
# The samples that batches must not slow, by their column.
COMPARED = {"first_token": "firsts", "token": "delays", "end": "ends", "stop": "writing", "append": "appends"}
PYTHON = ["env", f"PYTHONPATH={HERE.parents[2] / 'host/client/python'}", sys.executable, "-B"]
PROGRAMS = {"typescript": ["node", HERE / "reply.mjs"], "python": [*PYTHON, HERE / "reply.py"]}


@dataclass(frozen=True)
class Plan:
    """The arguments of the programs, after the URLs of the writer's and the reader's node."""

    tokens_per_second: int
    tokens: int
    replies: int
    stops: int
    silent_stops: int
    neighbours: int = 0
    """Other replies that the client writes all the while."""
    has_batches: bool = True


def languages(settings: Settings) -> Sequence[str]:
    return settings.clients or list(PROGRAMS)


async def sample(language: str, write_url: str, read_url: str, plan: Plan) -> dict[str, list[float]]:
    """Returns times in milliseconds."""
    return dict(json.loads(await load.output(*PROGRAMS[language], write_url, read_url, *map(int, astuple(plan)))))


def summarize(samples: dict[str, list[float]]) -> Row:
    return {
        "append_ms": median(samples["appends"]),
        "delay_p50_ms": median(samples["delays"]),
        "delay_p99_ms": quantiles(samples["delays"], n=100)[-1],
        "delay_in_appends": median(samples["delays"]) / median(samples["appends"]),
        "end_max_ms": max(samples["ends"]),
        "stop_writing_max_ms": max(samples["writing"]),
        "stop_silent_max_ms": max(samples["silent"]),
    }


async def times(settings: Settings) -> AsyncIterator[LabelledRow]:
    seconds = settings.seconds or (3 if settings.quick else 10)
    with Bucket() as bucket:
        await bucket.start()
        nodes = await bucket.cluster(settings.binary, 3)
        await bucket.throttle(DELAY_MS)
        plan = Plan(TOKENS_PER_SECOND, TOKENS_PER_SECOND * seconds, settings.repetitions(3), STOPS, STOPS)
        for language in languages(settings):
            row = summarize(await sample(language, nodes[0].url, nodes[1].url, plan))
            is_met = all(row[column] <= limit for column, limit in LIMITS.items())
            yield {"client": language, **row, "limits": "met" if is_met else "MISSED"}


async def added_by_batches(settings: Settings, language: str, url: str, concurrent: int) -> LabelledRow:
    count = 2 if settings.quick else 8
    runs: dict[bool, list[dict[str, list[float]]]] = {True: [], False: []}
    for _ in range(settings.repetitions(3)):
        for has_batches, samples in runs.items():
            plan = Plan(
                tokens_per_second=50,
                tokens=15,
                replies=count,
                stops=2 * count,
                silent_stops=0,
                neighbours=concurrent - 1,
                has_batches=has_batches,
            )
            samples.append(await sample(language, url, url, plan))
    row = {}
    for column, kind in COMPARED.items():
        batched = median(time for run in runs[True] for time in run[kind])
        unbatched = median(time for run in runs[False] for time in run[kind])
        row[f"{column}_ms"] = batched
        row[f"{column}_added_ms"] = batched - unbatched
    is_met = all(row[f"{column}_added_ms"] <= MAX_ADDED_MS for column in COMPARED)
    return {"client": language, "replies": concurrent, **row, "limits": "met" if is_met else "MISSED"}


async def with_and_without_batches(settings: Settings) -> AsyncIterator[LabelledRow]:
    for store, new_testbed in (("disk", Testbed), ("bucket", Bucket)):
        with new_testbed() as testbed:
            if isinstance(testbed, Bucket):
                await testbed.start()
            [node] = await testbed.cluster(settings.binary, 1)
            for language in languages(settings):
                # With more replies, single requests saturate the client, which would flatter the batches.
                for concurrent in settings.only or (3,):
                    yield {"store": store, **await added_by_batches(settings, language, node.url, concurrent)}
