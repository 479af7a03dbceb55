"""What was sent, acknowledged and read, and what must be true of it: `check` names everything that is not."""

import itertools
from collections import Counter, defaultdict
from collections.abc import Iterator
from dataclasses import dataclass, field
from enum import Enum
from typing import NamedTuple

# Of each kind of violation, so many are described; the others are counted.
DESCRIBED_MAX = 5
# What clients say of a group that has committed nothing.
NO_OFFSET = -1001


class Record(NamedTuple):
    """A producer numbers its records in each partition."""

    producer: int
    partition: int
    number: int


class Place(NamedTuple):
    partition: int
    offset: int


class Commit(Enum):
    ACKNOWLEDGED = "acknowledged"
    # It can be carried out at any later time, as nothing orders it with the commits after it.
    UNANSWERED = "unanswered"
    ASKED = "asked"


@dataclass
class History:
    sent: set[Record] = field(default_factory=set)
    # With offset -1 where the client does not know it: it was told that the record was there already.
    acknowledged: dict[Record, Place] = field(default_factory=dict)
    # For each reader, in its order. A reader that starts again is a new one.
    read: dict[str, list[tuple[Place, Record]]] = field(default_factory=lambda: defaultdict(list))
    # For each group: commits, each with a higher offset, and offsets that were asked for, in their order.
    commits: dict[str, list[tuple[Commit, int]]] = field(default_factory=lambda: defaultdict(list))
    # Topics whose creation (true) or deletion (false) was acknowledged last, and those that there are at the end.
    topics: dict[str, bool] = field(default_factory=dict)
    final_topics: set[str] = field(default_factory=set)
    # What every partition has below its high watermark when all is over.
    final: dict[Place, Record] = field(default_factory=dict)
    # For each node: its batches below the high watermark, by partition and first offset.
    replicas: dict[int, dict[Place, bytes]] = field(default_factory=dict)


def check(history: History) -> list[str]:
    """Every violation, a line each."""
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
    places = {record: place for place, record in history.final.items()}
    for record, place in history.acknowledged.items():
        if record not in places:
            yield "an acknowledged record is lost", f"{record} at {place}; there is {history.final.get(place)}"
        elif place.offset >= 0 and history.final.get(place) != record:
            yield "an acknowledged record is elsewhere", f"{record}, acknowledged at {place}, is at {places[record]}"


def twice(history: History) -> Violations:
    for record, count in Counter(history.final.values()).items():
        if count > 1:
            places = [place.offset for place, one in history.final.items() if one == record]
            yield "a record is there twice", f"{record} at {places}"
        if record not in history.sent:
            yield "a record was never sent", f"{record}"


def order(history: History) -> Violations:
    last: dict[tuple[int, int], Record] = {}
    for place, record in sorted(history.final.items()):
        before = last.get((record.producer, record.partition))
        if before and record.number < before.number:
            yield "a producer's records are out of order", f"{record} at {place} comes after {before}"
        last[record.producer, record.partition] = record


def readers(history: History) -> Violations:
    final = sorted(history.final)
    following = {place: after for place, after in itertools.pairwise(final) if place.partition == after.partition}
    for reader, records in history.read.items():
        last: dict[int, Place] = {}
        for place, record in records:
            before = last.get(place.partition)
            if before and place <= before:
                yield "a reader's offset moves back", f"{reader}: {place} after {before}"
            elif before and following.get(before, place) < place:
                yield "a reader misses records", f"{reader}: {place} after {before}"
            last[place.partition] = place
            if place not in history.final:
                yield "a record that was read vanishes", f"{reader}: {record} at {place}"
            elif history.final[place] != record:
                what = f"{reader}: {record} at {place}, later {history.final[place]}"
                yield "an offset has two different records", what


def commits(history: History) -> Violations:
    for group, steps in history.commits.items():
        last, possible = NO_OFFSET, set[int]()
        for step, offset in steps:
            if step is Commit.ACKNOWLEDGED:
                last = offset
            elif step is Commit.UNANSWERED:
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
    partitions = {place.partition for place in history.final}
    for node, batches in history.replicas.items():
        for partition in partitions - {place.partition for place in batches}:
            yield "a replica is empty", f"partition {partition} on node {node}"
    every = set().union(*history.replicas.values())
    for place in sorted(every):
        nodes: dict[bytes | None, list[int]] = defaultdict(list)
        for node, batches in history.replicas.items():
            nodes[batches.get(place)].append(node)
        if len(nodes) > 1:
            missing = nodes.pop(None, [])
            what = f"{place}: nodes {' / '.join(map(str, nodes.values()))} differ, nodes {missing} have no batch there"
            yield "replicas differ", what
