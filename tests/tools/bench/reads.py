"""Reads as real clients make them: compressed, by SSE, and page by page."""

import os
import time
from collections.abc import AsyncIterator
from pathlib import Path
from statistics import median

import load
from bucket import Bucket
from s3 import binaries, restart
from servers import Server, Testbed
from settings import MIB, LabelledRow, Row, Settings

MEBIBYTES = 64
PAGE_BYTES = 5000
PAGES = 3000
CURL = ["curl", "-sSf", "--noproxy", "*"]
BROWSER = ["-Haccept-encoding: gzip, deflate, br, zstd", "-Hsec-fetch-site: same-origin"]
NODE_FETCH = ["-Haccept-encoding: gzip, deflate", "-Hsec-fetch-mode: cors"]
LINKS = {
    # A program behind a VPN has a private address, so it insists on compression.
    "20-mbit": ["--limit-rate", "2500000", "-Haccept-encoding: identity;q=0"],
    # A proxy is near, however distant its client is.
    "buffering-proxy": ["-Hvia: 1.1 proxy"],
}


async def download(url: str, *options: str) -> int:
    """Returns the bytes on the wire. The URL may have ranges in the syntax of curl."""
    sizes = await load.output(*CURL, "-o", os.devnull, "-w", "%{size_download} ", *options, url)
    return sum(map(int, sizes.split()))


async def close(url: str) -> None:
    """Makes an SSE response end with the data."""
    async with load.session() as http:
        await http.post(url, headers={"stream-closed": "true"})


async def cpu_ms(node: Server, path: str, *options: str) -> float:
    before = node.cpu_seconds()
    await download(node.url + path, *options)
    return (node.cpu_seconds() - before) * 1000


async def cpu_costs(node: Server, rounds: int = 1) -> Row:
    async with load.session() as http:
        page = f"[{','.join(load.messages(PAGE_BYTES))}]"
        await http.put(f"{node.url}/page", data=page, headers={"content-type": "application/json"})
    await load.fill_json(f"{node.url}/long", MEBIBYTES)
    await close(f"{node.url}/long")

    pages = f"/page?offset=-1&request=[1-{PAGES}]"
    runs = [
        {
            "identity_page_us": await cpu_ms(node, pages) * 1000 / PAGES,
            "browser_page_us": await cpu_ms(node, pages, *BROWSER) * 1000 / PAGES,
            "get_ms": await cpu_ms(node, "/long?offset=-1"),
            "browser_get_ms": await cpu_ms(node, "/long?offset=-1", *BROWSER),
            "sse_ms": await cpu_ms(node, "/long?offset=-1&live=sse"),
        }
        for _ in range(rounds)
    ]
    return {column: median(run[column] for run in runs) for column in runs[0]}


async def cpu(settings: Settings) -> AsyncIterator[Row]:
    """The node's CPU time for a compressed page and for JSON by SSE, to that of a plain GET."""
    for binary in binaries(settings):
        with Testbed() as testbed:
            [node] = await testbed.cluster(binary, 1)
            row = await cpu_costs(node, settings.repetitions(5))
        yield {
            "baseline": binary != settings.binary,
            "page_ratio": row["browser_page_us"] / row["identity_page_us"],
            "sse_ratio": row["sse_ms"] / row["get_ms"],
        } | row


async def wire_bytes(settings: Settings) -> AsyncIterator[LabelledRow]:
    """What a catch-up with the headers of Node's `fetch` sends where bytes are scarce."""
    sizes: dict[str, list[int]] = {link: [] for link in LINKS}
    for binary in binaries(settings):
        with Testbed() as testbed:
            [node] = await testbed.cluster(binary, 1)
            await load.fill_json(f"{node.url}/s", MEBIBYTES)
            for link, options in LINKS.items():
                sizes[link].append(await download(f"{node.url}/s?offset=-1", *NODE_FETCH, *options))

    for link, (size, *baseline) in sizes.items():
        ratio = {"baseline_ratio": size / baseline[0]} if baseline else {}
        yield {"link": link, "mib": size / MIB, **ratio}


async def get(url: str) -> None:
    """Reads a closed stream in responses that are as long as the node allows."""
    offset, is_closed = "-1", ""
    while not is_closed:
        report = ["-w", "%header{stream-next-offset},%header{stream-closed}"]
        headers = await load.output(*CURL, "-o", os.devnull, *report, f"{url}?offset={offset}")
        offset, is_closed = headers.split(",")


async def read_cold(client: str, binary: Path, url: str, destination: str) -> None:
    match client:
        case "get":
            await get(url)
        case "sse":
            await download(f"{url}?offset=-1&live=sse")
        case "read":
            await load.output("sh", "-c", 'exec "$0" read "$1" >/dev/null 2>&1', binary, url)
        case _:
            await load.output(binary, "copy", url, destination)


async def cold_pages(settings: Settings) -> AsyncIterator[LabelledRow]:
    """Round trips to the bucket of clients that read page by page, beside those of a plain GET."""
    for binary in binaries(settings):
        with Bucket() as bucket, Testbed() as disk:
            await bucket.start()
            [node] = await bucket.cluster(binary, 1)
            destination = disk.node(binary, 2)
            await destination.ready()

            for mebibytes in filter(settings.selects, (64, 640)):
                url = f"{node.url}/{mebibytes}"
                await load.fill(url, mebibytes)
                await close(url)
                seconds: Row = {}
                for client in "get", "sse", "read", "copy":
                    await restart([node])
                    await bucket.requests()
                    started = time.monotonic()
                    await read_cold(client, binary, url, f"{destination.url}/{mebibytes}")
                    seconds[client] = time.monotonic() - started
                    yield {
                        "baseline": binary != settings.binary,
                        "mib": mebibytes,
                        "client": client,
                        "round_trips": await bucket.round_trips(),
                        "gets": (await bucket.requests())["GET_data"],
                        "seconds": seconds[client],
                        "to_get": seconds[client] / seconds["get"],
                    }
