"""Clients behind a congested link, which keep large requests and responses in transit."""

import socket
import struct
import threading
from collections.abc import Iterator
from contextlib import contextmanager, suppress

from confluent_kafka import Producer
from confluent_kafka.admin import AdminClient, NewTopic

from protocol import PRODUCE, array, text

TOPIC, PARTITIONS = "large", 3
FETCH = 1
BATCH_BYTES = 900_000
# The number of senders and of readers. Either would fill a node's pool several times.
CLIENTS = 30
# 20 kB/s is above the rate at which a node gives up on a client.
STEP_BYTES, STEP_SECONDS = 4000, 0.2


@contextmanager
def slow_clients(bootstrap: str, address: str) -> Iterator[None]:
    """Keeps slow senders and readers connected to the node at `address`."""
    offsets = write_large_batches(bootstrap)
    partitions = array(struct.pack(">iqi", number, offset, 1 << 20) for number, offset in offsets.items())
    # Version 4, with a wait of 500 ms for one byte.
    fetch = struct.pack(">hhi", FETCH, 4, 0) + text("slow") + struct.pack(">iiiib", -1, 500, 1, 1 << 20, 0)
    fetch += array([text(TOPIC) + partitions])
    readers = [connect(address, struct.pack(">i", len(fetch)) + fetch) for _ in range(CLIENTS)]
    # These frames are never completed.
    senders = [connect(address, struct.pack(">ihh", 2 * BATCH_BYTES, PRODUCE, 7)) for _ in range(CLIENTS)]
    ended = threading.Event()

    def trickle() -> None:
        while not ended.wait(STEP_SECONDS):
            for reader, sender in zip(readers, senders, strict=True):
                # A socket may not be ready, or the node may have closed it.
                with suppress(OSError):
                    reader.recv(STEP_BYTES)
                with suppress(OSError):
                    sender.send(bytes(STEP_BYTES))

    thread = threading.Thread(target=trickle, daemon=True)
    thread.start()
    try:
        yield
    finally:
        ended.set()
        thread.join()
        for connection in readers + senders:
            connection.close()


def write_large_batches(bootstrap: str) -> dict[int, int]:
    """Writes a batch to each partition, so that it is in the nodes' memory. Returns the offsets by partition."""
    config = {"bootstrap.servers": bootstrap, "log_level": 0}
    admin = AdminClient(config)
    # The topic exists from the second fault on.
    admin.create_topics([NewTopic(TOPIC, PARTITIONS, 3)])[TOPIC].exception()
    offsets: dict[int, int] = {}
    producer = Producer(config | {"on_delivery": lambda _, sent: offsets.update({sent.partition(): sent.offset()})})
    for number in range(PARTITIONS):
        producer.produce(TOPIC, bytes(BATCH_BYTES), partition=number)
    producer.flush(30)
    return {number: offset for number, offset in offsets.items() if offset is not None}


def connect(address: str, request: bytes) -> socket.socket:
    host, port = address.split(":")
    connection = socket.socket()
    # With the default buffer, the kernel would accept a whole response at once.
    connection.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 2 * STEP_BYTES)
    connection.connect((host, int(port)))
    connection.sendall(request)
    connection.setblocking(False)
    return connection
