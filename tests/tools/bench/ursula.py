"""Ursula, a clustered Durable Streams server that replicates appends with Raft."""

import asyncio
from contextlib import suppress

import aiohttp
import load
from bucket import KEY, SECRET, Bucket
from servers import Server, free_port
from settings import TARGET

PROGRAM = TARGET / "tools/ursula/bin/ursula"
CONFIG = """
server = {{ listen = "127.0.0.1:{port}", admin_listen = "127.0.0.1:{admin}", cluster_id = "bench" }}
runtime = {{ cpu_affinity = false }}

[raft]
node_id = {number}
group_count = 6
peers = [{peers}]
wal = {{ path = "{wal}", fsync = "always" }}

[storage.cold]
backend = "s3"
root = "ursula"

[storage.cold.s3]
bucket = "bench"
region = "us-east-1"
endpoint = "{endpoint}"
access_key_id = "{key}"
secret_access_key = "{secret}"
server_side_encryption = "none"
"""


async def cluster(bucket: Bucket, namespace: str) -> list[Server]:
    """Starts three nodes that flush each append, and creates the namespace for their streams."""
    if not PROGRAM.is_file():
        raise RuntimeError(f"{PROGRAM} does not exist: run `tests/run install ursula`")
    ports = {number: free_port() for number in (1, 2, 3)}
    peers = [f'{{ node_id = {n}, url = "http://127.0.0.1:{port}" }}' for n, port in ports.items()]
    bucket.env["AWS_EC2_METADATA_DISABLED"] = "true"
    nodes = []
    for number, port in ports.items():
        config = bucket.path / f"ursula{number}.toml"
        text = CONFIG.format(
            number=number,
            port=port,
            admin=free_port(),
            peers=", ".join(peers),
            wal=bucket.path / f"ursula{number}",
            endpoint=bucket.endpoint,
            key=KEY,
            secret=SECRET,
        )
        config.write_text(text)
        command = [str(PROGRAM), "server", "--config", str(config)]
        nodes.append(bucket.spawn(f"ursula{number}", command, port))
    async with load.session() as http, asyncio.timeout(60):
        while True:
            with suppress(aiohttp.ClientError):
                await http.put(f"{nodes[0].url}/{namespace}")
                # Each Raft group needs a leader, which all nodes must know.
                for number in range(90):
                    await http.put(f"{nodes[number % 3].url}/{namespace}/ready-{number}")
                return nodes
            await asyncio.sleep(0.2)
