"""MinIO behind a proxy that adds 30 ms or a realistic latency to each request and counts them."""

import os
import time
from glob import glob

import load
from servers import Testbed, free_port
from settings import HERE, MIB, TARGET, Row

DELAY_MS = 30
KEY, SECRET = "bench-access-key", "bench-secret-key"
CURL_OPTIONS = [
    *("-sSf", "--no-progress-meter", "--noproxy", "*", "-o", os.devnull),
    *("--aws-sigv4", "aws:amz:us-east-1:s3", "--user", f"{KEY}:{SECRET}"),
    "-Hx-amz-content-sha256: UNSIGNED-PAYLOAD",
]


class Bucket(Testbed):
    """A testbed whose nodes use the bucket."""

    async def start(self) -> None:
        port, minio = free_port(), free_port()
        host = self.store_host
        self.port, self.endpoint = port, f"http://{host}:{port}"
        self.store = "s3://bench"
        self.env = {
            "HOME": str(self.path),
            "MINIO_ROOT_USER": KEY,
            "MINIO_ROOT_PASSWORD": SECRET,
            "MINIO_UPDATE": "off",
            "MINIO_CALLHOME_ENABLE": "off",
            "MINIO_BROWSER": "off",
            "AWS_ACCESS_KEY_ID": KEY,
            "AWS_SECRET_ACCESS_KEY": SECRET,
            "AWS_ENDPOINT_URL_S3": self.endpoint,
            "AWS_METADATA_ENDPOINT": self.endpoint,
            "AWS_ALLOW_HTTP": "true",
        }
        program, data = str(TARGET / "tools/minio/bin/minio"), str(self.path / "store")
        self.spawn(
            "minio", [program, "server", f"--address=127.0.0.1:{minio}", data], minio
        )
        proxy = ["node", str(HERE / "proxy.mjs"), host, str(port), str(minio), str(DELAY_MS)]
        await self.spawn("proxy", proxy, port, host=host).ready("/minio/health/cluster")
        url = f"{self.endpoint}/bench"
        await load.output("curl", *CURL_OPTIONS, "--retry", 5, "-XPUT", url)

    async def requests(self) -> Row:
        """Requests since the last call, with keys such as `PUT_wal`."""
        async with load.session() as http:
            response = await http.get(f"{self.endpoint}/counts")
            return dict(await response.json(content_type=None))

    async def round_trips(self) -> float:
        """The longest sequence of reads of data objects since the last call of `requests`."""
        async with load.session() as http:
            return float(await (await http.get(f"{self.endpoint}/round-trips")).text())

    async def wal_reads(self) -> Row:
        """GETs of each WAL object since the last call of `requests`."""
        async with load.session() as http:
            response = await http.get(f"{self.endpoint}/wal-reads")
            return dict(await response.json(content_type=None))

    def wal_objects(self, node: int) -> list[str]:
        """Looks at MinIO's directories, because a listing would be delayed and counted."""
        root = self.path / "store"
        return [f"/{key}" for key in glob(f"bench/wal/{node}/*/*", root_dir=root)]

    async def throttle(self, delay_ms: int, limit: int = 0, client: str = "all") -> None:
        """Sets the delay for a client address, and how many requests are served at a time."""
        async with load.session() as http:
            await http.get(f"{self.endpoint}/throttle/{client}/{delay_ms}/{limit}")

    async def be_realistic(self) -> None:
        """Replaces the constant delay with the latencies and errors of a real bucket."""
        async with load.session() as http:
            await http.get(f"{self.endpoint}/realistic")

    async def put_times(self) -> list[float]:
        """Milliseconds of the WAL PUTs since the last call."""
        async with load.session() as http:
            response = await http.get(f"{self.endpoint}/put-times")
            return list(await response.json(content_type=None))

    async def range_read_rate(self) -> float:
        """MB/s of reading 64 MiB with 16 parallel range requests."""
        file, url, size = self.path / "plain", f"{self.endpoint}/bench/plain", 4 * MIB
        file.write_bytes(os.urandom(16 * size))
        await load.output("curl", *CURL_OPTIONS, "-T", file, url)
        command = ["curl", "--parallel", "--parallel-immediate"]
        for first in range(0, 16 * size, size):
            command += [*CURL_OPTIONS, f"-r{first}-{first + size - 1}", url, "--next"]
        start = time.monotonic()
        await load.output(*command[:-1])
        return 16 * size / (time.monotonic() - start) / 1e6
