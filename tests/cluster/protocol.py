"""Three Kafka requests on a plain socket, for measurements in which a client library would be the bottleneck."""

import socket
import struct
import time
from collections.abc import Callable, Iterable
from typing import NamedTuple, TypeVar

T = TypeVar("T")
TIMEOUT_MS = 120_000
PRODUCE, METADATA, CREATE_TOPICS = 0, 3, 19


class Partition(NamedTuple):
    leader: int
    leader_epoch: int
    in_sync: list[int]


class Metadata(NamedTuple):
    brokers: list[int]
    controller: int
    # The first partition of each topic.
    topics: dict[str, Partition]


class Reader:
    def __init__(self, data: bytes) -> None:
        self.data, self.position = data, 0

    def take(self, size: int) -> bytes:
        self.position += size
        return self.data[self.position - size : self.position]

    def integer(self, size: int = 4) -> int:
        return int.from_bytes(self.take(size), "big", signed=True)

    def text(self) -> str:
        return self.take(max(self.integer(2), 0)).decode()

    def array(self, item: Callable[[], T]) -> list[T]:
        return [item() for _ in range(self.integer())]


class Connection:
    def __init__(self, address: str) -> None:
        host, port = address.split(":")
        self.socket = socket.create_connection((host, int(port)), TIMEOUT_MS / 1000 + 10)
        self.responses = self.socket.makefile("rb")

    def call(self, key: int, version: int, body: bytes) -> Reader:
        frame = struct.pack(">hhi", key, version, 0) + text("measurement") + body
        self.socket.sendall(struct.pack(">i", len(frame)) + frame)
        if len(head := self.responses.read(8)) < 8:
            raise ConnectionError("the node has closed the connection")
        return Reader(self.responses.read(int.from_bytes(head[:4], "big") - 4))

    def create_topics(self, names: list[str], replicas: int) -> set[int]:
        """Creates topics of one partition, and returns the error codes."""
        topics = array(text(name) + struct.pack(">ihii", 1, replicas, 0, 0) for name in names)
        read = self.call(CREATE_TOPICS, 4, topics + struct.pack(">i?", TIMEOUT_MS, False))
        read.take(4)
        return set(read.array(lambda: (read.text(), read.integer(2), read.text())[1]))

    def metadata(self, names: list[str] | None) -> Metadata:
        read = self.call(METADATA, 7, (struct.pack(">i", -1) if names is None else array(map(text, names))) + b"\0")

        def partition() -> Partition:
            read.take(6)
            leader, epoch = read.integer(), read.integer()
            _, in_sync, _ = (read.array(read.integer) for _ in range(3))
            return Partition(leader, epoch, in_sync)

        read.take(4)
        brokers = read.array(lambda: (read.integer(), read.text(), read.integer(), read.text())[0])
        _, controller = read.text(), read.integer()
        topics = read.array(lambda: (read.take(2), read.text(), read.take(1), read.array(partition)))
        return Metadata(brokers, controller, {name: found[0] for _, name, _, found in topics if found})

    def produce(self, names: list[str]) -> list[str]:
        """Writes a record to each topic with acks=all, and returns the topics that have acknowledged it."""
        records = batch()
        partitions = array([struct.pack(">ii", 0, len(records)) + records])
        body = struct.pack(">hhi", -1, -1, TIMEOUT_MS) + array(text(name) + partitions for name in names)
        read = self.call(PRODUCE, 7, body)
        # Each topic has one partition: its count and index, the error code, and three offsets and times.
        results = read.array(lambda: (read.text(), read.take(8), read.integer(2), read.take(24)))
        return [name for name, _, error, _ in results if error == 0]


def text(value: str) -> bytes:
    return struct.pack(">h", len(value)) + value.encode()


def array(items: Iterable[bytes]) -> bytes:
    listed = list(items)
    return struct.pack(">i", len(listed)) + b"".join(listed)


def batch() -> bytes:
    """Returns a batch with one record that has neither a key nor a value."""
    now = int(time.time() * 1000)
    body = struct.pack(">hiqqqhii", 0, 0, now, now, -1, -1, -1, 1) + bytes([12, 0, 0, 0, 1, 1, 0])
    crc = 0xFFFFFFFF
    for byte in body:
        crc ^= byte
        for _ in range(8):
            crc = crc >> 1 ^ 0x82F63B78 * (crc & 1)
    return struct.pack(">qiibI", 0, 9 + len(body), -1, 2, crc ^ 0xFFFFFFFF) + body
