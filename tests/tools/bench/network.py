"""A private network with faults. It has no route to the outside, and needs root."""

import asyncio
import ctypes
import fcntl
import os
import socket
import struct
import subprocess
from collections.abc import Iterable
from contextlib import ExitStack, suppress

import load
from testkit.processes import LOOPBACK

# The hub routes between the nodes, and runs the clients and the stores.
HUB, NODES = 0, (1, 2, 3)
CLONE_NEWNET, TUNSETIFF, IFF_TUN, IFF_NO_PI = 0x40000000, 0x400454CA, 0x1, 0x1000
FILTER = "add table faults; add chain faults in { type filter hook input priority 0; }"

# From one host to another.
Direction = tuple[int, int]


def address(host: int) -> str:
    return f"10.44.0.{host or 254}"


def links(host: int, *others: int) -> list[Direction]:
    return [(host, other) for other in others] + [(other, host) for other in others]


def libc(function: str, *arguments: int) -> None:
    if getattr(ctypes.CDLL(None, use_errno=True), function)(*arguments):
        raise OSError(ctypes.get_errno(), f"{function} failed: namespaces need root")


async def copy(source: asyncio.StreamReader, target: asyncio.StreamWriter) -> None:
    with suppress(OSError):
        while data := await source.read(1 << 16):
            target.write(data)
            await target.drain()
    target.close()


async def relay(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    """Connects a client to the same address in this thread's namespace."""
    upstream_reader, upstream_writer = await asyncio.open_connection(*writer.get_extra_info("sockname"))
    await asyncio.gather(copy(reader, upstream_writer), copy(upstream_reader, writer))


class Network:
    """Keeps the calling thread, and the programs it starts, on the hub until `stack` ends."""

    def __init__(self, stack: ExitStack, nodes: int = len(NODES)) -> None:
        self.stack = stack
        stack.callback(libc, "setns", self.hold_namespace(), CLONE_NEWNET)
        self.namespaces: dict[int, str] = {}
        self.descriptors: dict[int, int] = {}
        self.enter_new_namespace(HUB)
        self.configure(
            HUB,
            "echo 1 >/proc/sys/net/ipv4/ip_forward",
            # Delayed packets arrive on another interface than their sender's.
            "for f in /proc/sys/net/ipv4/conf/*/rp_filter; do echo 0 >$f; done",
        )
        for _ in range(nodes):
            self.add_node()

    def enter_new_namespace(self, host: int) -> None:
        libc("unshare", CLONE_NEWNET)
        self.descriptors[host] = self.hold_namespace()
        self.namespaces[host] = f"/proc/{os.getpid()}/fd/{self.descriptors[host]}"
        self.configure(host, "ip link set lo up", f"nft '{FILTER}'")

    def add_node(self) -> int:
        """Links another host to the hub, and returns its number."""
        node = len(self.namespaces)
        if address(node) == address(HUB):
            raise RuntimeError(f"the network has no address for more than {node - 1} nodes")
        self.enter_new_namespace(node)
        libc("setns", self.descriptors[HUB], CLONE_NEWNET)
        self.configure(
            HUB,
            f"ip link add n{node} type veth peer hub netns {self.namespaces[node]}",
            f"ip address add {address(HUB)} peer {address(node)} dev n{node}",
            f"ip link set n{node} up",
        )
        self.configure(
            node,
            f"ip address add {address(node)} peer {address(HUB)} dev hub",
            "ip link set hub up",
            f"ip route add default via {address(HUB)}",
        )
        return node

    async def share_port(self, node: int, port: int) -> None:
        """Makes a port on the hub's loopback address available on the node's."""
        libc("setns", self.descriptors[node], CLONE_NEWNET)
        # asyncio sets TCP_NODELAY only if the protocol is named.
        listener = socket.socket(proto=socket.IPPROTO_TCP)
        libc("setns", self.descriptors[HUB], CLONE_NEWNET)
        listener.bind((LOOPBACK, port))
        server = await asyncio.start_server(relay, sock=listener)
        self.stack.callback(server.close)

    def hold_namespace(self) -> int:
        """A descriptor keeps a namespace alive without a name that a crash would leak."""
        descriptor = os.open("/proc/thread-self/ns/net", os.O_RDONLY)
        self.stack.callback(os.close, descriptor)
        return descriptor

    def on(self, host: int, *command: str) -> list[str]:
        return ["nsenter", f"--net={self.namespaces[host]}", *command]

    def configure(self, host: int, *commands: str) -> None:
        subprocess.run(self.on(host, "sh", "-ec", "\n".join(commands)), check=True)

    async def nft(self, commands: Iterable[tuple[int, str]]) -> None:
        await asyncio.gather(
            *(load.output(*self.on(host, "nft", text)) for host, text in commands)
        )

    async def drop(self, directions: Iterable[Direction], match: str = "") -> None:
        """Drops packets on arrival, so that the sender's kernel learns nothing."""
        await self.nft(
            (to, f"add rule faults in ip saddr {address(source)} {match} drop")
            for source, to in directions
        )

    async def lose(self, directions: Iterable[Direction], percent: int) -> None:
        await self.drop(directions, f"numgen random mod 100 < {percent}")

    async def heal(self) -> None:
        """Ends drops and losses."""
        await self.nft((host, "flush chain faults in") for host in self.namespaces)

    def delay(self, directions: Iterable[Direction], seconds: float) -> None:
        """Delays packets between nodes, once per network. A TUN device stands in for netem."""
        loop = asyncio.get_running_loop()
        device = os.fdopen(os.open("/dev/net/tun", os.O_RDWR), "r+b", buffering=0)
        self.stack.enter_context(device)
        request = struct.pack("16sH", b"delay", IFF_TUN | IFF_NO_PI)
        fcntl.ioctl(device, TUNSETIFF, request.ljust(40, b"\0"))

        def deliver(packet: bytes) -> None:
            if not device.closed:
                device.write(packet)

        loop.add_reader(device, lambda: loop.call_later(seconds, deliver, device.read(2048)))
        self.stack.callback(loop.remove_reader, device)
        self.configure(
            HUB,
            "ip link set delay up",
            "ip route add default dev delay table 1",
            *(f"ip rule add iif n{a} to {address(b)} table 1" for a, b in directions),
        )
