"""The requests that the harness sends itself, so that no client verifies its own results."""

import socket
import struct
import time
from dataclasses import dataclass

CODECS = ("none", "gzip", "snappy", "lz4", "zstd")
FETCH, METADATA, CREATE_TOPICS = 1, 3, 19
NOT_LEADER = 6


@dataclass(frozen=True)
class Batch:
    """The header fields of a stored record batch."""

    base_offset: int
    count: int
    codec: str
    producer_id: int
    base_sequence: int


class Reader:
    def __init__(self, data):
        self.data, self.position = data, 0

    def take(self, layout):
        values = struct.unpack_from(">" + layout, self.data, self.position)
        self.position += struct.calcsize(">" + layout)
        return values[0] if len(values) == 1 else values

    def text(self):
        return self.take(f"{max(0, self.take('h'))}s")


def text(value):
    return struct.pack(">h", len(value)) + value.encode()


def call(bootstrap, key, version, body):
    """Sends one request with a version 1 header on a new connection, and returns the response body."""
    host, port = bootstrap.rsplit(":", 1)
    with socket.create_connection((host, int(port)), timeout=10) as connection:
        frame = struct.pack(">hhi", key, version, 1) + text("harness") + body
        connection.sendall(struct.pack(">i", len(frame)) + frame)
        file = connection.makefile("rb")
        (size,) = struct.unpack(">i", file.read(4))
        return Reader(file.read(size)[4:])


def create_topic(bootstrap, name, partitions, configs=None):
    pairs = [text(key) + text(str(value)) for key, value in (configs or {}).items()]
    body = struct.pack(">i", 1) + text(name) + struct.pack(">ihii", partitions, -1, 0, len(pairs))
    body += b"".join(pairs) + struct.pack(">ib", 10_000, 0)
    response = call(bootstrap, CREATE_TOPICS, 4, body)
    _, _ = response.take("ii")
    response.text()
    error = response.take("h")
    if error:
        raise RuntimeError(f"CreateTopics {name}: error {error}")
    deadline = time.monotonic() + 10
    # Wait until every broker knows the topic, so that clients see consistent metadata.
    while errors := [
        error
        for partition in range(partitions)
        for address in brokers(bootstrap, name)[0].values()
        if (error := fetch_from(address, name, partition, 0)[0]) not in (0, NOT_LEADER)
    ]:
        if time.monotonic() > deadline:
            raise RuntimeError(f"{name}: after 10 s a fetch still gets the errors {errors}")
        time.sleep(0.02)


def brokers(bootstrap, topic):
    """Returns the broker addresses by node ID, and the leader of each partition."""
    response = call(bootstrap, METADATA, 1, struct.pack(">i", 1) + text(topic))
    addresses = {}
    for _ in range(response.take("i")):
        node = response.take("i")
        addresses[node] = f"{response.text().decode()}:{response.take('i')}"
        response.text()
    response.take("iih")
    response.text()
    leaders = {}
    for _ in range(response.take("bi")[1]):
        _, index, node = response.take("hii")
        for _ in ("replicas", "in sync"):
            response.take(f"{response.take('i')}i")
        leaders[index] = node
    return addresses, leaders


def fetch(bootstrap, topic, partition, offset):
    """Fetches from the partition's leader, and returns the error code, the high watermark and the records."""
    result = fetch_from(bootstrap, topic, partition, offset)
    if result[0] == NOT_LEADER:
        addresses, leaders = brokers(bootstrap, topic)
        return fetch_from(addresses.get(leaders.get(partition), bootstrap), topic, partition, offset)
    return result


def fetch_from(bootstrap, topic, partition, offset):
    limits = struct.pack(">iiiib", -1, 0, 0, 16 << 20, 0)
    topics = struct.pack(">i", 1) + text(topic) + struct.pack(">iiqi", 1, partition, offset, 16 << 20)
    response = call(bootstrap, FETCH, 4, limits + topics)
    response.take("ii")
    response.text()
    _, _, error, end, _ = response.take("iihqq")
    for _ in range(max(0, response.take("i"))):
        response.take("qq")
    return error, end, response.take(f"{max(0, response.take('i'))}s")


def batches(bootstrap, topic, partition):
    """Returns the headers of all batches in a partition, which must be smaller than 16 MiB."""
    found, offset = [], 0
    while True:
        error, end, data = fetch(bootstrap, topic, partition, offset)
        if error:
            raise RuntimeError(f"Fetch {topic}-{partition} from {offset}: error {error}")
        position = 0
        while position + 61 <= len(data):
            base, length = struct.unpack_from(">qi", data, position)
            attributes, last = struct.unpack_from(">hi", data, position + 21)
            producer, _, sequence, count = struct.unpack_from(">qhii", data, position + 43)
            found.append(Batch(base, count, CODECS[attributes & 7], producer, sequence))
            offset = base + last + 1
            position += 12 + length
        if offset >= end:
            return found
