"""The hosts of the nodes: a network that can be cut, and disks that fill up and lose power. Or plain loopback.

`run` has put this process into network, mount and process namespaces of its own. The kernel removes them with all that
is made here when the process ends, however it ends.
"""

import fcntl
import os
import socket
import struct
import subprocess
from collections import Counter
from pathlib import Path

from slow_link import SlowLink

NODES = (1, 2, 3)
# A broker without a vote, which runs only if there are operations.
SPARE = 4
USES = ("clients", "nodes", "admin")
# In memory, as far as it is written: 500 faults write 1 GiB.
DISK_BYTES = 2 << 30
# <linux/ext4.h>: shut the file system down and drop what its journal has not written.
EXT4_IOC_SHUTDOWN, EXT4_GOING_FLAGS_NOLOGFLUSH = 0x8004587D, 2
# Rules of the router, in this order: what is cut, what comes from the slow link, what goes there.
CUT, FROM_SLOW, TO_SLOW = "10", "20", "30"
SLOW_TABLES = 70


def command(*words: object) -> None:
    subprocess.run([str(word) for word in words], check=True)


class Loopback:
    """All nodes on 127.0.0.1, each on ports of its own; their data are ordinary directories."""

    faults = frozenset({"process"})

    def __init__(self, scratch: Path, nodes: tuple[int, ...] = NODES) -> None:
        self.scratch, self.nodes = scratch, nodes
        names = [(node, use) for node in nodes for use in USES]
        sockets = [socket.create_server(("127.0.0.1", 0)) for _ in names]
        self.ports = {name: place.getsockname()[1] for name, place in zip(names, sockets, strict=True)}
        for place in sockets:
            place.close()

    def address(self, node: int, use: str) -> str:
        return f"127.0.0.1:{self.ports[node, use]}"

    def move(self, node: int, use: str) -> None:
        """Gives a listener of a node a port that no listener has."""
        taken = set(self.ports.values())
        while self.ports[node, use] in taken:
            with socket.create_server(("127.0.0.1", 0)) as place:
                self.ports[node, use] = place.getsockname()[1]

    def data(self, node: int) -> Path:
        return self.scratch / f"disk{node}"

    def inside(self, node: int) -> list[str]:
        """What a command is prefixed with to run on the node's host."""
        return []


class Hosts:
    """Each node has a network namespace behind a router, and an ext4 file system in memory."""

    faults = frozenset({"process", "network", "disk"})

    def __init__(self, scratch: Path, nodes: tuple[int, ...] = NODES) -> None:
        self.scratch, self.nodes = scratch, nodes
        self.ports = {(node, use): port for node in nodes for use, port in zip(USES, (9092, 9093, 9644), strict=True)}
        self.slow: dict[int, SlowLink] = {}
        self.cuts: Counter[tuple[int, int]] = Counter()
        self._network()
        images = scratch / "images"
        images.mkdir()
        command("mount", "-t", "tmpfs", "tmpfs", images)
        for node in nodes:
            image = images / f"{node}"
            with open(image, "wb") as file:
                file.truncate(DISK_BYTES)
            command("mkfs.ext4", "-q", "-m", 0, "-E", "lazy_itable_init=0,lazy_journal_init=0", image)
            self.data(node).mkdir()
            self._mount(node)

    def _network(self) -> None:
        # The names of namespaces are files here: those of other tests stay out of sight, and ours go with the mount.
        os.makedirs("/run/netns", exist_ok=True)
        command("mount", "-t", "tmpfs", "tmpfs", "/run/netns")
        command("ip", "netns", "add", "router")
        for host in (0, *self.nodes):
            inside = ["ip"]
            if host:
                command("ip", "netns", "add", f"node{host}")
                inside += ["-n", f"node{host}"]
            command(*inside, "link", "add", "net", "type", "veth", "peer", "name", f"to{host}", "netns", "router")
            command(*inside, "address", "add", f"10.77.{host}.2/24", "dev", "net")
            command(*inside, "link", "set", "lo", "up")
            command(*inside, "link", "set", "net", "up")
            command("ip", "-n", "router", "address", "add", f"10.77.{host}.1/24", "dev", f"to{host}")
            command("ip", "-n", "router", "link", "set", f"to{host}", "up")
            command(*inside, "route", "add", "default", "via", f"10.77.{host}.1")
        forward = (
            "echo 1 >/proc/sys/net/ipv4/ip_forward; for f in /proc/sys/net/ipv4/conf/*/rp_filter; do echo 0 >$f; done"
        )
        command("nsenter", "--net=/run/netns/router", "sh", "-c", forward)

    def address(self, node: int, use: str) -> str:
        return f"10.77.{node}.2:{self.ports[node, use]}"

    def move(self, node: int, use: str) -> None:
        """Gives a listener of a node a port that no listener has."""
        self.ports[node, use] = max(self.ports.values()) + 1

    def data(self, node: int) -> Path:
        return self.scratch / f"disk{node}"

    def inside(self, node: int) -> list[str]:
        # Not `ip netns exec`: it copies the mounts, and a disk that is mounted anywhere cannot lose power.
        return ["nsenter", f"--net=/run/netns/node{node}"]

    def _rule(self, change: str, *rule: object) -> None:
        command("ip", "-n", "router", "rule", change, *rule)

    def cut(self, pairs: list[tuple[int, int]]) -> None:
        """Drops what the first host of each pair sends to the second, without a word to either. Host 0: the clients."""
        for pair in pairs:
            # Two faults at a time can cut the same.
            if not self.cuts[pair]:
                self._cut("add", *pair)
            self.cuts[pair] += 1

    def join(self, pairs: list[tuple[int, int]]) -> None:
        for pair in pairs:
            self.cuts[pair] -= 1
            if not self.cuts[pair]:
                self._cut("del", *pair)

    def _cut(self, change: str, sender: int, receiver: int) -> None:
        self._rule(change, "pref", CUT, "iif", f"to{sender}", "to", f"10.77.{receiver}.0/24", "blackhole")

    def slow_down(self, node: int, delay_seconds: float, loss: float, seed: int) -> None:
        """Takes all packets from and to a node over a link that is slow and loses some."""
        link = self.slow[node] = SlowLink(f"slow{node}", delay_seconds, loss, seed)
        command("ip", "link", "set", link.name, "netns", "router")
        command("ip", "-n", "router", "link", "set", link.name, "up")
        command("ip", "-n", "router", "route", "add", "default", "dev", link.name, "table", SLOW_TABLES + node)
        for rule in self._slow_rules(node):
            self._rule("add", *rule)

    def speed_up(self, node: int) -> None:
        for rule in self._slow_rules(node):
            self._rule("del", *rule)
        self.slow.pop(node).close()

    def _slow_rules(self, node: int) -> list[list[object]]:
        # What comes from a slow link goes on at once, also to another node that is slow.
        table = ["lookup", SLOW_TABLES + node]
        return [
            ["pref", FROM_SLOW, "iif", f"slow{node}", "lookup", "main"],
            ["pref", TO_SLOW, "iif", f"to{node}", *table],
            ["pref", TO_SLOW, "to", f"10.77.{node}.0/24", *table],
        ]

    def remove(self) -> None:
        """Unmounts the disks, so that the directories can be deleted. The rest goes with the namespaces."""
        for node in self.nodes:
            command("umount", self.data(node))
        command("umount", self.scratch / "images")

    def _mount(self, node: int) -> None:
        command("mount", "-o", "loop", self.scratch / "images" / str(node), self.data(node))

    def lose_power(self, node: int) -> None:
        """Everything that was not synced is gone. The node's process must have ended."""
        directory = os.open(self.data(node), os.O_RDONLY)
        try:
            fcntl.ioctl(directory, EXT4_IOC_SHUTDOWN, struct.pack("I", EXT4_GOING_FLAGS_NOLOGFLUSH))
        finally:
            os.close(directory)

    def return_power(self, node: int) -> None:
        command("umount", self.data(node))
        self._mount(node)

    def fill(self, node: int) -> None:
        """Leaves no block free."""
        with open(self.data(node) / "filler", "wb") as file:
            step = DISK_BYTES
            while step >= 4096:
                try:
                    os.posix_fallocate(file.fileno(), os.fstat(file.fileno()).st_size, step)
                except OSError:
                    step //= 2

    def empty(self, node: int) -> None:
        (self.data(node) / "filler").unlink()
        # A power failure would bring it back.
        directory = os.open(self.data(node), os.O_RDONLY)
        os.fsync(directory)
        os.close(directory)
