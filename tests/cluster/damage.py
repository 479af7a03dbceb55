"""Damages segments below the file systems of running nodes, and waits until the nodes have repaired them."""

import fcntl
import os
import random
import struct
import subprocess
import time
import urllib.request
from pathlib import Path

from cluster import Cluster, Unavailable
from history import Position
from launcher import holds_within
from machine import NODES, Hosts
from replicas import HEADER_BYTES, LENGTH_FROM
from stalling_disk import BLOCK_BYTES
from traffic import TOPIC, Traffic

FLIPPED_BITS, UNREADABLE_RANGES = 100, 10
RANGE_BLOCKS_MAX = 4
PAUSE_SECONDS = 0.4
# The second reader rewinds after this many faults, so that clients meet some of them before the scrubber does.
REWIND_EVERY = 5
SETTINGS = {"log.scrubber.period.ms": 5000}
TIMEOUT_SECONDS = 120
# From <linux/fs.h>.
FIBMAP = 1


class Segment:
    """A segment as it is on the disk. The open file keeps its blocks from being reused."""

    def __init__(self, path: Path, file: int, image: int) -> None:
        self.path, self.file, self.image = path, file, image

    def locate(self, position: int) -> int:
        """Returns the position of a byte in the disk image. A hole maps to block 0."""
        (block,) = struct.unpack("i", fcntl.ioctl(self.file, FIBMAP, struct.pack("i", position // BLOCK_BYTES)))
        return int(block) * BLOCK_BYTES + position % BLOCK_BYTES

    def header(self, position: int) -> bytes:
        size = min(HEADER_BYTES, BLOCK_BYTES - position % BLOCK_BYTES)
        rest = os.pread(self.image, HEADER_BYTES - size, self.locate(position + size))
        return os.pread(self.image, size, self.locate(position)) + rest

    def batches(self) -> dict[Position, range]:
        """Returns the bytes of the batches up to the first damaged header, whose bounds are unknown."""
        partition, size = int(self.path.parent.name.split("-")[1]), os.fstat(self.file).st_size
        found = {}
        offset, position = int(self.path.stem), 0
        while position + HEADER_BYTES <= size:
            base, length, delta = struct.unpack_from(">qi11xi", self.header(position))
            if base != offset or length <= 0:
                break
            found[Position(partition, base)] = range(position, position + LENGTH_FROM + length)
            offset, position = base + delta + 1, position + LENGTH_FROM + length
        if found and position != size:
            # Nothing confirms the length of the last one.
            found.popitem()
        return found


class Damage:
    def __init__(self, cluster: Cluster, topic_id: str, seed: int) -> None:
        assert isinstance(cluster.machine, Hosts)
        self.cluster, self.disks = cluster, cluster.machine.stalling
        self.topic_id, self.rng = topic_id, random.Random(seed)
        # No batch is hit twice, so each keeps two intact copies.
        self.hit: set[Position] = set()

    def run(self, traffic: Traffic) -> None:
        kinds = [False] * FLIPPED_BITS + [True] * UNREADABLE_RANGES
        self.rng.shuffle(kinds)
        for number, is_unreadable in enumerate(kinds):
            if not holds_within(lambda: self.inject(is_unreadable), TIMEOUT_SECONDS):
                raise Unavailable("no intact batch is left to damage")
            if number % REWIND_EVERY == 0:
                traffic.rewind()
            time.sleep(PAUSE_SECONDS)
        began = time.monotonic()
        if not holds_within(self.has_clean_pass, TIMEOUT_SECONDS):
            raise Unavailable(f"damage remains: {self.command('cluster', 'health').stdout}")
        repaired = sum(self.metric("riverrun_segments_repaired_total").values())
        print(f"{FLIPPED_BITS} flipped bits, {UNREADABLE_RANGES} unreadable ranges: {repaired} repairs, ", end="")
        print(f"and a clean pass {time.monotonic() - began:.0f} s after the last fault", flush=True)
        # Each runs only once, because `topic verify` would start the repair of what the scrubber has missed.
        for words in (("topic", "verify", TOPIC), ("cluster", "health")):
            if (result := self.command(*words)).returncode:
                self.cluster.violations.append(f"{' '.join(words)}: {result.stdout}{result.stderr}")

    def inject(self, is_unreadable: bool) -> bool:
        """Tries to damage a random segment of a random node, and returns whether it did."""
        node = self.rng.choice(NODES)
        paths = sorted((self.cluster.data(node) / "logs").glob(f"{self.topic_id}-*/*.log"))
        if not paths:
            return False
        path = self.rng.choice(paths)
        with open(path, "rb") as file, open(self.disks[node].image, "r+b") as image:
            segment = Segment(path, file.fileno(), image.fileno())
            chosen = self.choose(segment.batches(), is_unreadable)
            if not chosen:
                return False
            for position in map(segment.locate, chosen[::BLOCK_BYTES]):
                assert position >= BLOCK_BYTES, "a batch has no holes"
                if is_unreadable:
                    self.disks[node].make_unreadable(position // BLOCK_BYTES)
                else:
                    (byte,) = os.pread(segment.image, 1, position)
                    os.pwrite(segment.image, bytes([byte ^ 1 << self.rng.randrange(8)]), position)
            # The page cache would hide the damage.
            os.posix_fadvise(segment.file, 0, 0, os.POSIX_FADV_DONTNEED)
            with open(self.cluster.scratch / "damage.log", "a") as log:
                print(time.strftime("%T"), "unreadable" if is_unreadable else "flipped", path, chosen, file=log)
            # Damage to a file that a repair has just replaced does not count.
            return os.fstat(segment.file).st_nlink > 0

    def choose(self, batches: dict[Position, range], is_unreadable: bool) -> range | None:
        """Returns the bytes to damage, unless the choice falls on a batch that is unknown or was hit before."""
        if not batches:
            return None
        ranges = list(batches.values())
        batch = self.rng.choice(ranges)
        # Half of the faults hit a header, which has the fields that the CRC does not cover.
        start = self.rng.choice(self.rng.choice([batch, batch[:HEADER_BYTES]]))
        stop = start + 1
        if is_unreadable:
            start -= start % BLOCK_BYTES
            stop = start + self.rng.randint(1, RANGE_BLOCKS_MAX) * BLOCK_BYTES
        hit = {at for at, other in batches.items() if other.start < stop and start < other.stop}
        if stop > ranges[-1].stop or hit & self.hit:
            return None
        self.hit |= hit
        return range(start, stop)

    def has_clean_pass(self) -> bool:
        """Waits until every scrubber has made a whole new pass, and returns whether none found anything."""
        errors, passes = "riverrun_scrubber_errors_total", "riverrun_scrubber_passes_total"
        errors_before, passes_before = self.metric(errors), self.metric(passes)
        has_passed = holds_within(
            lambda: all(count >= passes_before[store] + 2 for store, count in self.metric(passes).items()),
            TIMEOUT_SECONDS,
            PAUSE_SECONDS,
        )
        return has_passed and self.metric(errors) == errors_before

    def metric(self, name: str) -> dict[str, int]:
        """Returns the samples of all nodes by their labels, which include the data directory."""
        found = {}
        opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
        for node in NODES:
            with opener.open(f"http://{self.cluster.machine.address(node, 'admin')}/metrics", timeout=10) as page:
                samples = [line.rsplit(" ", 1) for line in page.read().decode().splitlines() if line.startswith(name)]
            assert samples, f"node {node} has no {name}"
            found |= {labels: int(value) for labels, value in samples}
        return found

    def command(self, *words: str) -> subprocess.CompletedProcess[str]:
        binary = self.cluster.binaries[NODES[0]][0]
        return subprocess.run(
            [binary, *words, "-b", self.cluster.bootstrap], check=False, capture_output=True, text=True
        )
