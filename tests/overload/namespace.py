"""A network namespace for each case, whose socket buffers can be lowered without affecting the machine."""

import subprocess
from pathlib import Path

from network import CLONE_NEWNET, libc

# The kernel's defaults for the initial and the largest size of a buffer.
DEFAULT_BUFFERS = {"tcp_wmem": (16 << 10, 4 << 20), "tcp_rmem": (128 << 10, 6 << 20)}
ESTABLISHED = "01"


class NoNamespace(Exception):
    pass


def enter_namespace(socket_buffer: int | None) -> None:
    """Moves this thread, and the threads and programs that it starts, to a new network with only loopback.

    Without `socket_buffer`, the buffers have the kernel's default sizes.
    """
    try:
        # Must come first: only then do the settings below belong to the new namespace.
        libc("unshare", CLONE_NEWNET)
        # With loopback's own MTU, a segment would not fit into a small buffer, and TCP would wait for its timers.
        subprocess.run(["ip", "link", "set", "lo", "up", "mtu", "1500"], check=True)

        Path("/proc/sys/net/core/somaxconn").write_text("65535")
        for name, (initial, largest) in DEFAULT_BUFFERS.items():
            largest = socket_buffer or largest
            Path("/proc/sys/net/ipv4", name).write_text(f"4096 {min(initial, largest)} {largest}")
    except (OSError, subprocess.CalledProcessError) as error:
        raise NoNamespace(
            f"cannot set up a network namespace: {error}\n"
            "The overload suite needs root or user namespaces, and a writable /proc/sys. "
            "A container needs --privileged."
        ) from error


def send_queues(port: int) -> list[int]:
    """The bytes that each connection accepted on `port` has not sent, or that are not acknowledged."""
    queues = []
    for line in Path("/proc/thread-self/net/tcp").read_text().splitlines()[1:]:
        _, local, _, state, lengths, *_ = line.split()
        if state == ESTABLISHED and int(local.partition(":")[2], 16) == port:
            queues.append(int(lengths.partition(":")[0], 16))
    return queues
