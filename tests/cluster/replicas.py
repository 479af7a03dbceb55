"""Reads the batches in a stopped node's segments and in a directory store (docs/formats)."""

import struct
from collections import defaultdict
from pathlib import Path

from confluent_kafka import TopicCollection
from confluent_kafka.admin import AdminClient

from history import Position

HEADER_BYTES, LENGTH_FROM = 61, 12
# The distance of an object's first offset and end offset from its end.
OFFSETS_FROM_END = 80


def topic_id(admin: AdminClient, topic: str) -> str:
    """Returns the topic ID as it appears in directory names."""
    (described,) = admin.describe_topics(TopicCollection([topic]), request_timeout=10).values()
    identity = described.result().topic_id
    halves = (identity.get_most_significant_bits(), identity.get_least_significant_bits())
    return "".join(f"{half & (1 << 64) - 1:016x}" for half in halves)


def starts(data: Path, topic: str, ends: dict[int, int]) -> dict[int, int]:
    """Returns the base offset of each partition's first segment, or its end offset if it has none."""
    found = dict(ends)
    for segment in (data / "logs").glob(f"{topic}-*/*.log"):
        partition = int(segment.parent.name.split("-")[1])
        found[partition] = min(found.get(partition, 0), int(segment.stem))
    return found


def tiered(store: Path) -> tuple[dict[Position, bytes], dict[int, int]]:
    """Returns the batches in the objects of the only tiered topic, and each partition's tiered end."""
    found = {}
    ends: dict[int, int] = defaultdict(int)
    for path in sorted(store.glob("*/tiers/*/*/*")):
        partition, content, position = int(path.parent.name), path.read_bytes(), 0
        offset, end = struct.unpack_from("<qq", content, len(content) - OFFSETS_FROM_END)
        while offset < end:
            base, length = struct.unpack_from(">qi", content, position)
            (delta,) = struct.unpack_from(">i", content, position + 23)
            found[Position(partition, base)] = content[position : position + LENGTH_FROM + length]
            position += LENGTH_FROM + length
            offset = base + delta + 1
            ends[partition] = max(ends[partition], offset)
    return found, ends


def batches(data: Path, topic: str, firsts: dict[int, int], ends: dict[int, int]) -> dict[Position, bytes]:
    """Returns all batches from the first offset of each partition, which defaults to 0, to its end offset."""
    found = {}
    for log in (data / "logs").glob(f"{topic}-*"):
        partition = int(log.name.split("-")[1])
        offset = firsts.get(partition, 0)
        for segment in sorted(log.glob("*.log")):
            content, position = segment.read_bytes(), 0
            while offset < ends.get(partition, 0) and position + HEADER_BYTES <= len(content):
                base, length = struct.unpack_from(">qi", content, position)
                if base != offset:
                    # Unused space, or the next segment.
                    break
                (delta,) = struct.unpack_from(">i", content, position + 23)
                found[Position(partition, base)] = content[position : position + LENGTH_FROM + length]
                position += LENGTH_FROM + length
                offset = base + delta + 1
    return found
