"""The fixture for every case: the broker, the drivers of one or two clients, fresh topics and sample text."""

import itertools
import threading

from . import wire
from .driver import Drivers, expect

TEXTS = ("LICENSE-APACHE", "LICENSE-MIT")
# The licences are plain ASCII in short lines, so these add quotes, markup, multibyte characters and a long line.
SAMPLES = (
    "| `key` | \"1.5 µs\" × 3 | <a href='#'>%s</a> \\ |",
    "    ┌─ größer → 日志 ─┐",
    "a long line, " * 40 + "and its end",
)


def same(sent, got, what):
    """Fails with the first difference between what was sent and what was read."""
    for index, (one, other) in enumerate(itertools.zip_longest(sent, got)):
        expect(one == other, f"{what}: number {index} was sent as {one!r} and read as {other!r}")


def text_lines(root):
    """Returns lines of sample text, without empty ones and those with tabs (kcat's key separator)."""
    lines = [line for name in TEXTS for line in (root / name).read_text().splitlines()]
    lines += [f"{sample} {number}" for number in range(100) for sample in SAMPLES]
    return [line for line in lines if line and "\t" not in line]


class Bench:
    names = itertools.count(1)
    names_lock = threading.Lock()

    def __init__(self, clients, bootstrap, lines, scratch, run_id):
        self.bootstrap, self.run_id = bootstrap, run_id
        self.drivers = {client.name: Drivers(client, bootstrap, scratch) for client in clients}
        self.client = clients[0]
        self.text = itertools.cycle(lines)

    def lines(self, count):
        return list(itertools.islice(self.text, count))

    def name(self, kind):
        with self.names_lock:
            return f"{kind}-{self.run_id}-{next(self.names)}"

    def topic(self, partitions=1, configs=None):
        name = self.name("topic")
        wire.create_topic(self.bootstrap, name, partitions, configs)
        return name

    def call(self, do, **fields):
        return self.drivers[self.client.name].call(do, **fields)

    def produce(self, topic, records, codec="none", idempotent=False):
        self.call("produce", topic=topic, codec=codec, idempotent=idempotent, records=records)

    def fetch(self, topic, *reads):
        return self.call("fetch", topic=topic, partition=0, reads=reads)["reads"]

    def batches(self, topic):
        return wire.batches(self.bootstrap, topic, 0)

    def stop(self):
        for drivers in self.drivers.values():
            drivers.stop()


def record(value, partition=0, key=None, headers=(), **more):
    return {"partition": partition, "key": key, "value": value, "headers": [list(pair) for pair in headers], **more}
