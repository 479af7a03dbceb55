"""The history of sent, acknowledged and consumed records. `check` reports all violated guarantees."""

import itertools
from collections import Counter, defaultdict
from collections.abc import Iterator
from dataclasses import dataclass, field
from enum import Enum
from typing import NamedTuple

# The number of violations of each kind that are described. The rest are only counted.
DESCRIBED_MAX = 5
# The offset that librdkafka returns for a group without a commit.
NO_OFFSET = -1001


class Record(NamedTuple):
    """A record's identity. Each producer numbers its records per partition."""

    producer: int
    partition: int
    number: int


class Position(NamedTuple):
    partition: int
    offset: int


class Commit(Enum):
    ACKNOWLEDGED = "acknowledged"
    # The commit may be applied at any later time, because nothing orders it with later commits.
    UNKNOWN = "unknown"
    FETCHED = "fetched"


@dataclass
class History:
    sent: set[Record] = field(default_factory=set)
    # The offset is -1 if the broker reported a duplicate, so that the client does not know it.
    acknowledged: dict[Record, Position] = field(default_factory=dict)
    # The records of each reader, in order. A restarted reader counts as a new one.
    read: dict[str, list[tuple[Position, Record]]] = field(default_factory=lambda: defaultdict(list))
    # The commits and offset fetches of each group, in order. Committed offsets always increase.
    commits: dict[str, list[tuple[Commit, int]]] = field(default_factory=lambda: defaultdict(list))
    # Whether each topic's last acknowledged change was its creation (true) or deletion (false), and the final topics.
    topics: dict[str, bool] = field(default_factory=dict)
    final_topics: set[str] = field(default_factory=set)
    # The records below the high watermarks at the end of the test.
    final: dict[Position, Record] = field(default_factory=dict)
    # Each node's batches below the high watermark, by partition and base offset.
    replicas: dict[int, dict[Position, bytes]] = field(default_factory=dict)


def check(history: History) -> list[str]:
    """Returns one line per violation."""
    found: dict[str, list[str]] = defaultdict(list)
    for checker in (lost, twice, order, readers, commits, topics, replicas):
        for kind, what in checker(history):
            found[kind].append(what)
    lines = []
    for kind, cases in found.items():
        lines += [f"{kind}: {what}" for what in cases[:DESCRIBED_MAX]]
        if len(cases) > DESCRIBED_MAX:
            lines.append(f"{kind}: {len(cases)} in all")
    return lines


Violations = Iterator[tuple[str, str]]


def lost(history: History) -> Violations:
    positions = {record: position for position, record in history.final.items()}
    for record, position in history.acknowledged.items():
        if record not in positions:
            yield "an acknowledged record is lost", f"{record} at {position}; there is {history.final.get(position)}"
        elif position.offset >= 0 and history.final.get(position) != record:
            yield (
                "an acknowledged record is elsewhere",
                f"{record}, acknowledged at {position}, is at {positions[record]}",
            )


def twice(history: History) -> Violations:
    for record, count in Counter(history.final.values()).items():
        if count > 1:
            positions = [position.offset for position, one in history.final.items() if one == record]
            yield "a record is there twice", f"{record} at {positions}"
        if record not in history.sent:
            yield "a record was never sent", f"{record}"


def order(history: History) -> Violations:
    last: dict[tuple[int, int], Record] = {}
    for position, record in sorted(history.final.items()):
        before = last.get((record.producer, record.partition))
        if before and record.number < before.number:
            yield "a producer's records are out of order", f"{record} at {position} comes after {before}"
        last[record.producer, record.partition] = record


def readers(history: History) -> Violations:
    final = sorted(history.final)
    following = {
        position: after for position, after in itertools.pairwise(final) if position.partition == after.partition
    }
    for reader, records in history.read.items():
        last: dict[int, Position] = {}
        for position, record in records:
            before = last.get(position.partition)
            if before and position <= before:
                yield "a reader's offset moves back", f"{reader}: {position} after {before}"
            elif before and following.get(before, position) < position:
                yield "a reader misses records", f"{reader}: {position} after {before}"
            last[position.partition] = position
            if position not in history.final:
                yield "a record that was read vanishes", f"{reader}: {record} at {position}"
            elif history.final[position] != record:
                what = f"{reader}: {record} at {position}, later {history.final[position]}"
                yield "an offset has two different records", what


def commits(history: History) -> Violations:
    for group, steps in history.commits.items():
        last, possible = NO_OFFSET, set[int]()
        for step, offset in steps:
            if step is Commit.ACKNOWLEDGED:
                last = offset
            elif step is Commit.UNKNOWN:
                possible.add(offset)
            elif offset != last and offset not in possible:
                yield "a committed offset is lost", f"{group}: {offset}, after {last} was acknowledged"


def topics(history: History) -> Violations:
    for topic, exists in history.topics.items():
        if exists and topic not in history.final_topics:
            yield "a topic that was created is not there", topic
        if not exists and topic in history.final_topics:
            yield "a topic that was deleted is there", topic


def replicas(history: History) -> Violations:
    partitions = {position.partition for position in history.final}
    for node, batches in history.replicas.items():
        for partition in partitions - {position.partition for position in batches}:
            yield "a replica is empty", f"partition {partition} on node {node}"
    every = set().union(*history.replicas.values())
    for position in sorted(every):
        nodes: dict[bytes | None, list[int]] = defaultdict(list)
        for node, batches in history.replicas.items():
            nodes[batches.get(position)].append(node)
        if len(nodes) > 1:
            missing = nodes.pop(None, [])
            what = (
                f"{position}: nodes {' / '.join(map(str, nodes.values()))} differ, nodes {missing} have no batch there"
            )
            yield "replicas differ", what
