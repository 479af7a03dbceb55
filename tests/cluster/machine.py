"""The nodes' hosts: either plain loopback, or a network and disks that support fault injection.

`run` starts this process in private network, mount and PID namespaces. The kernel removes everything created here when
the process exits, for whatever reason.
"""

import fcntl
import os
import struct
import subprocess
from collections import Counter
from pathlib import Path

from launcher import reserve_port
from slow_link import SlowLink
from stalling_disk import StallingDisk

NODES = (1, 2, 3)
# A non-voting broker, which runs only with --operations.
SPARE = 4
# The voters with --controllers, which are not brokers.
CONTROLLERS = (5, 6, 7)
USES = ("clients", "nodes", "admin")
# The images are sparse files in memory. 500 faults write 1 GiB.
DISK_BYTES = 2 << 30
# From <linux/ext4.h>: shut the file system down and discard its unwritten journal.
EXT4_IOC_SHUTDOWN, EXT4_GOING_FLAGS_NOLOGFLUSH = 0x8004587D, 2
# Priorities of the routing rules: dropped packets, packets from a slow link, and packets to a slow link.
CUT, FROM_SLOW, TO_SLOW = "10", "20", "30"
SLOW_TABLES = 70


def command(*words: object) -> None:
    subprocess.run([str(word) for word in words], check=True)


class Loopback:
    """All nodes on 127.0.0.1 with separate ports, and with their data in ordinary directories."""

    faults = frozenset({"process"})

    def __init__(self, scratch: Path, nodes: tuple[int, ...] = NODES) -> None:
        self.scratch, self.nodes = scratch, nodes
        self.ports = {(node, use): reserve_port() for node in nodes for use in USES}

    def address(self, node: int, use: str) -> str:
        return f"127.0.0.1:{self.ports[node, use]}"

    def move(self, node: int, use: str) -> None:
        """Assigns an unused port to one of a node's listeners."""
        self.ports[node, use] = reserve_port()

    def data(self, node: int) -> Path:
        return self.scratch / f"disk{node}"

    def inside(self, node: int) -> list[str]:
        """Returns the prefix that runs a command on the node's host."""
        return []


class Hosts:
    """Each node has a network namespace behind a router, and an ext4 file system in memory."""

    faults = frozenset({"process", "thread", "network", "disk"})

    def __init__(self, scratch: Path, nodes: tuple[int, ...] = NODES, may_stall: bool = False) -> None:
        """Disks that may stall cost CPU time for each operation."""
        self.scratch, self.nodes = scratch, nodes
        self.ports = {(node, use): port for node in nodes for use, port in zip(USES, (9092, 9093, 9644), strict=True)}
        self.slow: dict[int, SlowLink] = {}
        self.cuts: Counter[tuple[int, int]] = Counter()
        self.stalling: dict[int, StallingDisk] = {}
        self._network()
        images = scratch / "images"
        images.mkdir()
        command("mount", "-t", "tmpfs", "tmpfs", images)
        for node in nodes:
            image = images / f"{node}"
            with open(image, "wb") as file:
                file.truncate(DISK_BYTES)
            command("mkfs.ext4", "-q", "-m", 0, "-E", "lazy_itable_init=0,lazy_journal_init=0", image)
            if may_stall:
                self.stalling[node] = StallingDisk(image, images / f"{node}.stalling")
            self.data(node).mkdir()
            self._mount(node)

    def _network(self) -> None:
        # Named namespaces are files in this directory. A private mount hides those of other tests and cleans up ours.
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
        """Assigns an unused port to one of a node's listeners."""
        self.ports[node, use] = max(self.ports.values()) + 1

    def data(self, node: int) -> Path:
        return self.scratch / f"disk{node}"

    def inside(self, node: int) -> list[str]:
        # `ip netns exec` would copy the mounts, and a disk that is still mounted elsewhere cannot lose power.
        return ["nsenter", f"--net=/run/netns/node{node}"]

    def _rule(self, change: str, *rule: object) -> None:
        command("ip", "-n", "router", "rule", change, *rule)

    def cut(self, pairs: list[tuple[int, int]]) -> None:
        """Silently drops packets from the first host of each pair to the second. Host 0 is the clients."""
        for pair in pairs:
            # Two simultaneous faults can cut the same link.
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

    def block(self, node: int, port: int) -> None:
        """Silently drops the packets that other nodes send to one port of a node."""
        self._block("add", node, port)

    def unblock(self, node: int, port: int) -> None:
        self._block("del", node, port)

    def _block(self, change: str, node: int, port: int) -> None:
        to = ["to", f"10.77.{node}.0/24", "ipproto", "tcp", "dport", port]
        for sender in self.nodes:
            self._rule(change, "pref", CUT, "iif", f"to{sender}", *to, "blackhole")

    def slow_down(self, node: int, delay_seconds: float, loss: float, seed: int) -> None:
        """Routes all of a node's packets over a slow, lossy link."""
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
        # Packets from a slow link are delivered immediately, even to another slow node.
        table = ["lookup", SLOW_TABLES + node]
        return [
            ["pref", FROM_SLOW, "iif", f"slow{node}", "lookup", "main"],
            ["pref", TO_SLOW, "iif", f"to{node}", *table],
            ["pref", TO_SLOW, "to", f"10.77.{node}.0/24", *table],
        ]

    def remove(self) -> None:
        """Unmounts the disks, so that the directories can be deleted. The namespaces clean up the rest."""
        for node in self.nodes:
            command("umount", self.data(node))
        for node, disk in self.stalling.items():
            # The kernel detaches a loop device in the background.
            command("umount", "--lazy", self._image(node))
            disk.close()
        command("umount", "--lazy", self.scratch / "images")

    def _image(self, node: int) -> Path:
        return self.scratch / "images" / (f"{node}.stalling" if node in self.stalling else f"{node}")

    def _mount(self, node: int) -> None:
        command("mount", "-o", "loop", self._image(node), self.data(node))

    def stall(self, node: int, sync_seconds: float) -> None:
        """Makes each sync of a node's disk take this long. With infinity, the disk hangs."""
        self.stalling[node].set_sync_time(sync_seconds)

    def lose_power(self, node: int) -> None:
        """Discards all unsynced data. The node's process must have exited."""
        directory = os.open(self.data(node), os.O_RDONLY)
        try:
            fcntl.ioctl(directory, EXT4_IOC_SHUTDOWN, struct.pack("I", EXT4_GOING_FLAGS_NOLOGFLUSH))
        finally:
            os.close(directory)

    def return_power(self, node: int) -> None:
        command("umount", self.data(node))
        self._mount(node)

    def fill(self, node: int) -> None:
        """Allocates all free blocks."""
        with open(self.data(node) / "filler", "wb") as file:
            step = DISK_BYTES
            while step >= 4096:
                try:
                    os.posix_fallocate(file.fileno(), os.fstat(file.fileno()).st_size, step)
                except OSError:
                    step //= 2

    def empty(self, node: int) -> None:
        (self.data(node) / "filler").unlink()
        # Sync the directory, or a power failure would bring the file back.
        directory = os.open(self.data(node), os.O_RDONLY)
        os.fsync(directory)
        os.close(directory)
