"""Helpers for compacted topics: the expected records, and waiting for compaction."""

import time

from . import wire
from .bench import same
from .driver import expect

# Every later batch rolls a new segment, so only the last batch is exempt from compaction.
CONFIGS = {"cleanup.policy": "compact", "segment.ms": 1, "min.cleanable.dirty.ratio": 0}
SECONDS = 60


def left(sent):
    """Returns the last record of each key with its offset. `sent` starts at offset 0."""
    last = {one["key"]: offset for offset, one in enumerate(sent)}
    return [one | {"offset": offset} for offset, one in enumerate(sent) if last[one["key"]] == offset]


def check(left, got):
    """Fails unless exactly these records were read, in this order."""
    same(left, [{name: one[name] for name in left[0]} for one in got], "record of a compacted topic")


def stored(bootstrap, topic):
    return sum(batch.count for batch in wire.batches(bootstrap, topic, 0))


def wait(bootstrap, topic, count):
    """Waits until at most `count` records are stored. The clients under test check which ones."""
    deadline = time.monotonic() + SECONDS
    while (found := stored(bootstrap, topic)) > count:
        expect(time.monotonic() < deadline, f"{found} records are left after {SECONDS} s, not {count}")
        time.sleep(0.05)
