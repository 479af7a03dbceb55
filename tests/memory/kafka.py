"""The few Kafka requests that the memory test sends, in their oldest versions."""

import os
import socket
import struct

LARGEST = 2**31 - 1


def crc32c(data):
    table = list(range(256))
    for _ in range(8):
        table = [(entry >> 1) ^ (0x82F63B78 if entry & 1 else 0) for entry in table]
    crc = 0xFFFFFFFF
    for byte in data:
        crc = table[(crc ^ byte) & 0xFF] ^ (crc >> 8)
    return crc ^ 0xFFFFFFFF


def varint(number):
    number, encoded = (number << 1) ^ (number >> 63), bytearray()
    while number > 0x7F:
        encoded.append(number & 0x7F | 0x80)
        number >>= 7
    return bytes(encoded) + bytes([number])


def batch(count, size, timestamp):
    """Returns a batch of `count` records with values of `size` bytes, one millisecond apart."""
    records = b""
    for index in range(count):
        record = b"\0" + varint(index) + varint(index) + varint(-1) + varint(size) + os.urandom(size) + b"\0"
        records += varint(len(record)) + record
    checked = struct.pack(">hiqqqhii", 0, count - 1, timestamp, timestamp + count - 1, -1, -1, -1, count) + records
    return struct.pack(">qiibI", 0, len(checked) + 9, -1, 2, crc32c(checked)) + checked


def string(text):
    return struct.pack(">h", len(text)) + text.encode()


def array(items):
    items = list(items)
    return struct.pack(">i", len(items)) + b"".join(items)


def request(key, version, body):
    frame = struct.pack(">hhi", key, version, 0) + string("memory-test") + body
    return struct.pack(">i", len(frame)) + frame


def one_topic(topic, partitions):
    return array([string(topic) + array(partitions)])


def largest_fetch(topic, partitions):
    """Returns a Fetch request for everything that the partitions hold."""
    entries = (struct.pack(">iqi", partition, 0, LARGEST) for partition in partitions)
    return request(1, 4, struct.pack(">iiiib", -1, 500, 1, LARGEST, 0) + one_topic(topic, entries))


class Client:
    """A connection with one request at a time."""

    def __init__(self, port):
        self.socket = socket.create_connection(("127.0.0.1", port), 300)
        self.input = self.socket.makefile("rb")

    def call(self, key, version, body):
        """Returns the response without its header."""
        self.socket.sendall(request(key, version, body))
        length = self.input.read(4)
        if len(length) < 4:
            raise ConnectionError("the node closed the connection")
        return self.input.read(int.from_bytes(length, "big"))[4:]

    def create_topic(self, topic, partitions, replicas):
        """Returns the error code."""
        nodes = array(struct.pack(">i", node) for node in replicas)
        placed = array(struct.pack(">i", partition) + nodes for partition in range(partitions))
        wanted = string(topic) + struct.pack(">ih", -1, -1) + placed + array([])
        response = self.call(19, 2, array([wanted]) + struct.pack(">ib", 60_000, 0))
        return struct.unpack_from(">h", response, 8 + len(string(topic)))[0]

    def produce(self, topic, partitions, records):
        """Writes the batch to each partition with acks=all, and returns the error codes other than 0."""
        entries = (struct.pack(">ii", partition, len(records)) + records for partition in partitions)
        response = self.call(0, 3, struct.pack(">hhi", -1, -1, 30_000) + one_topic(topic, entries))
        return [error for _, error, _, _ in self.results(topic, response[:-4]) if error]

    def offsets(self, topic, partitions, timestamp):
        """Returns the error code and the offset for each partition."""
        entries = (struct.pack(">iq", partition, timestamp) for partition in partitions)
        response = self.call(2, 1, struct.pack(">i", -1) + one_topic(topic, entries))
        return [(error, offset) for _, error, _, offset in self.results(topic, response)]

    @staticmethod
    def results(topic, response):
        return struct.iter_unpack(">ihqq", response[8 + len(string(topic)) :])
