"""The workloads that host/deploy/build-pgo records a profile from.

The compiler optimises code that never ran for size, so every path whose speed matters needs a workload here.
"""

import asyncio
import json
import shutil
import time
from collections.abc import AsyncIterator
from pathlib import Path

import aiohttp
import backends
import chats
import lifetime
import load
import reads
import security
import wal_store
from bucket import Bucket
from servers import Server, Testbed
from settings import LabelledRow, Settings

STREAMS = 200
JSON = {"content-type": "application/json"}


async def stop(nodes: list[Server]) -> None:
    """A process writes its profile when it exits, and none if it is killed."""
    await asyncio.gather(*(node.stop() for node in nodes))


async def appends(node: Server, seconds: int) -> None:
    await load.create(node.url, STREAMS)
    for connections in 1, 10, 100:
        await load.wrk(node.url, connections, STREAMS, seconds)


async def live_reads(writer: Server, reader: Server) -> None:
    async with load.driven("paced.mjs", f"{reader.url}/paced", STREAMS, 10) as write:
        await write(6)
    async with load.sse_readers(f"{writer.url}/live", 300, f"{reader.url}/live") as deliver:
        await deliver(50)


async def short_streams(nodes: list[Server], count: int) -> None:
    for opens_on_create in True, False:
        await nodes[0].set_open_on_create(opens_on_create)
        await wal_store.responses(nodes, 2, tokens=2)
        await lifetime.write(nodes, "closed", count)


async def batches(testbed: Testbed, binary: Path, node: Server) -> None:
    replies = backends.Load(replies=100, tokens_per_second=50, warm_up=1, seconds=3)
    writer = backends.Role(testbed, backends.NODE, "write", node.url, replies)
    await backends.measure(testbed, writer, node.url, {}, replies)
    options = ["--batch=32", "--connections=4", "--size=200", "--duration=1s", "--no-baseline"]
    await load.output(binary, "bench", f"--url={node.url}", *options)


async def json_stream(http: aiohttp.ClientSession, url: str) -> None:
    """A producer writes messages, which are then read in each way and deleted."""
    await http.put(url, headers=JSON | {"stream-ttl": "600"})
    for sequence in range(100):
        producer = {"producer-id": "training", "producer-epoch": "0", "producer-seq": str(sequence)}
        messages = [{"id": number, "text": f'"{url}" é {sequence**3}'} for number in range(1 + sequence % 8)]
        await http.post(url, data=json.dumps(messages), headers=JSON | producer)
    await http.post(url, headers={"stream-closed": "true"})
    for query in "offset=-1", "offset=-1&live=sse", "tail=20":
        for encoding in "identity", "gzip, deflate", "gzip, identity;q=0", "zstd, identity;q=0":
            response = await http.get(f"{url}?{query}", headers={"accept-encoding": encoding}, auto_decompress=False)
            await response.read()
    await http.head(url)
    await http.delete(url)


async def json_streams(node: Server) -> None:
    async with load.session() as http:
        await asyncio.gather(*(json_stream(http, f"{node.url}/json/{number}") for number in range(50)))


async def one_node(binary: Path) -> None:
    with Testbed() as testbed:
        [node] = await testbed.cluster(binary, 1, "--allow-listing")
        await appends(node, 4)
        await live_reads(node, node)
        await batches(testbed, binary, node)
        await json_streams(node)
        await short_streams([node], 2500)
        await load.fill(f"{node.url}/large", 200)
        await load.read(f"{node.url}/large", 200, times=3)
        await reads.cpu_costs(node)
        await load.read(f"{node.url}/long", reads.MEBIBYTES, 3, "fetch")
        await load.output(binary, "run", f"{node.url}/job", "--", "seq", 200_000)
        await load.output("curl", "-sSf", "--noproxy", "*", f"{node.url}/__ds/streams?limit=[900-920]")
        await stop([node])


async def forwarding(binary: Path) -> None:
    with Testbed() as testbed:
        owner, other = await testbed.cluster(binary, 2, "--routing=forward", joining=["--slots=0"])
        await appends(other, 3)
        await live_reads(owner, other)
        await batches(testbed, binary, other)
        await json_streams(other)
        await stop([owner, other])


async def tokens_and_tls(binary: Path) -> None:
    with Testbed() as testbed:
        cluster = await security.start(testbed, binary, tokens=1, tls=1, forward=1)
        await cluster.run(4)
        http2 = ["--http2", "--parallel", "--no-progress-meter", "--cacert", str(testbed.path / "ca")]
        headers = [f"-Hauthorization:{cluster.headers['authorization']}", "-Hcontent-type:application/octet-stream"]
        urls = [f"{cluster.nodes[0].url}/s[0-63]"] * 100
        await load.output("curl", "-sSf", "--noproxy", "*", *http2, *headers, "--data-binary", "token", *urls)
        await stop(cluster.nodes)


async def wal_in_postgres(binary: Path) -> None:
    with Bucket() as bucket:
        nodes = await chats.start(bucket, binary, has_database=True)
        await short_streams(nodes, 500)
        await wal_store.responses(nodes, 4, writers=8)
        # The others recover its WAL.
        nodes.pop().kill()
        await asyncio.sleep(3)
        await stop(nodes)


async def restore_from_bucket(binary: Path) -> None:
    with Bucket() as bucket:
        await bucket.start()
        [node] = await bucket.cluster(binary, 1, "--auto-restore")
        await load.create(node.url, 5000)
        await load.wrk(node.url, 300, 1000, 4)
        await load.fill(f"{node.url}/large", 64)
        await stop([node])
        shutil.rmtree(bucket.path / "1")
        node.start()
        await node.ready()
        await load.read(f"{node.url}/large", 64)
        await stop([node])


async def everything(settings: Settings) -> AsyncIterator[LabelledRow]:
    for workload in one_node, forwarding, tokens_and_tls, wal_in_postgres, restore_from_bucket:
        start = time.monotonic()
        await workload(settings.binary)
        yield {"workload": workload.__name__, "seconds": time.monotonic() - start}
