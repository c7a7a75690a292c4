"""The peak memory of `headwater run` for a job that prints as fast as it can."""

import hashlib
import os
import subprocess
import time
from collections.abc import AsyncIterator
from pathlib import Path

from servers import Server, Testbed
from settings import MIB, LabelledRow, Settings
from testkit.processes import DIES_WITH_PARENT

LINES = 10_000_000
LIMIT_MIB = 64
OUTAGE_SECONDS = 5


def output_digest(command: list[str], env: dict[str, str]) -> str:
    digest = hashlib.sha256()
    with subprocess.Popen(command, env=env, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL) as process:
        assert process.stdout
        while chunk := process.stdout.read(MIB):
            digest.update(chunk)
    return digest.hexdigest()


def peak_memory(process: subprocess.Popen[bytes]) -> int:
    """Waits for a process. Samples /proc, because `ru_maxrss` includes the memory of Python before the exec."""
    peak = 0
    while process.poll() is None:
        for line in Path(f"/proc/{process.pid}/status").read_text().splitlines():
            if line.startswith("VmHWM:"):
                peak = int(line.split()[1]) * 1024
        time.sleep(0.005)
    return peak


def measure(binary: Path, node: Server, lines: int, outage_seconds: int) -> LabelledRow:
    url = f"{node.url}/jobs/{outage_seconds}"
    job = ["seq", str(lines)]
    started = time.monotonic()
    command = [*DIES_WITH_PARENT, str(binary), "run", url, "--", *job]
    with subprocess.Popen(command, env=node.env, stdout=subprocess.PIPE) as process:
        assert process.stdout
        # The first byte shows that the job runs.
        os.read(process.stdout.fileno(), 1)
        if outage_seconds:
            node.kill()
        terminal = subprocess.Popen(["cat"], stdin=process.stdout, stdout=subprocess.DEVNULL)
        if outage_seconds:
            time.sleep(outage_seconds)
            node.start()
        peak_mib = peak_memory(process) / MIB
        terminal.wait()
    seconds = time.monotonic() - started
    if process.returncode != 0:
        raise RuntimeError(f"headwater run exited with {process.returncode}")
    if output_digest([str(binary), "read", url], node.env) != output_digest(job, node.env):
        raise RuntimeError(f"{url} differs from the job's output")
    return {
        "lines": lines,
        "outage_s": outage_seconds,
        "seconds": seconds,
        "peak_mib": peak_mib,
        "limits": "met" if peak_mib < LIMIT_MIB else "MISSED",
    }


async def memory(settings: Settings) -> AsyncIterator[LabelledRow]:
    with Testbed() as testbed:
        [node] = await testbed.cluster(settings.binary, 1)
        for outage_seconds in (0, OUTAGE_SECONDS):
            yield measure(settings.binary, node, LINES, outage_seconds)
