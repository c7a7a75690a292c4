"""What following many streams costs one backend, with our clients and with one `XREAD` of Redis Streams."""

from collections.abc import AsyncIterator

from backends import Load, Role, backends, start_redis
from replies import PYTHON
from servers import Testbed
from settings import HERE, LabelledRow, Row, Settings, medians

NODE = ["node", HERE / "follow.mjs"]
FOLLOWERS = {
    "typescript": NODE,
    "python": [*PYTHON, HERE / "follow.py", "asyncio"],
    "python-uvloop": [*PYTHON, HERE / "follow.py", "uvloop"],
}
# For all streams together.
TOKENS_PER_SECOND = {"typescript": 2000, "python": 1000}
# By the number of streams.
LIMITS = {"typescript": {100: 1.5, 1000: 1.25}, "python": {100: 2.5, 1000: 0.75}}


async def measure(settings: Settings, server: str, client: str, load: Load) -> Row:
    with Testbed() as testbed:
        if server == "redis":
            url, _ = await start_redis(testbed)
        else:
            [node] = await testbed.cluster(settings.binary, 1)
            url = node.url
        feeder = Role(testbed, NODE, "feed", url, load)
        await feeder.stage()
        follower = Role(testbed, FOLLOWERS[client], "follow", url, load)
        await follower.stage()
        feeder.start()
        before = await follower.stage()
        after = await follower.stage()
        return {"us": (after["cpu_us"] - before["cpu_us"]) / (after["tokens"] - before["tokens"])}


async def beside_redis(settings: Settings) -> AsyncIterator[LabelledRow]:
    for client in backends(settings):
        language = client.partition("-")[0]
        for streams in settings.only or LIMITS[language]:
            load = Load(streams, TOKENS_PER_SECOND[language], 1 if settings.quick else 3, settings.seconds or 6)
            runs: dict[str, list[Row]] = {"headwater": [], "redis": []}
            for _ in range(settings.repetitions(3)):
                for server, rows in runs.items():
                    rows.append(await measure(settings, server, client, load))
            row = medians(runs)
            ratio = row["headwater_us"] / row["redis_us"]
            limit = LIMITS[language].get(streams)
            verdict = {} if limit is None else {"limits": "met" if ratio <= limit else "MISSED"}
            yield {"client": client, "streams": streams, "ratio": ratio, **row, **verdict}
