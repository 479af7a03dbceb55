"""Checks a group's guarantees against its members' observations. `test_history.py` tests each check.

A member has these attributes:
- `records`: tuples of partition, offset and value.
- `history`: tuples of a time in microseconds, the partitions owned from then on, and the generation or None.
- `identity`: stays the same when a static member returns.
- `late_microseconds`: the maximum delay of its assignment events.
"""

import collections

from .driver import expect

CLOCK_MICROSECONDS = 2_000  # the precision of a driver's clock


def check_records(sent, members, once):
    """Checks that no record was invented or lost and, if `once` is set, that none was duplicated."""
    consumed = collections.Counter(one for member in members for one in member.records)
    foreign, lost = sorted(set(consumed) - sent), sorted(sent - set(consumed))
    expect(not foreign, f"consumed but never written like this: {foreign[:3]}")
    expect(not lost, f"written but never consumed: {lost[:3]}")
    twice = sorted(one for one, count in consumed.items() if count > 1)
    if once and twice:
        readers = [f"{it}: {it.records.count(twice[0])} times" for it in members if twice[0] in it.records]
        expect(False, f"{len(twice)} records consumed more than once: {twice[:3]}; the first by {readers}")


def check_owners(members):
    """Checks that no partition has two owners at the same time or in the same generation."""
    intervals, owners = collections.defaultdict(list), {}
    for member in members:
        for partition, start, end in ownership_intervals(member):
            intervals[partition].append((start, end, member))
        for _, owned, generation in member.history:
            for partition in owned if generation is not None else ():
                owner = owners.setdefault((generation, partition), member)
                both = f"generation {generation}: partition {partition} belongs to {owner} and to {member}"
                expect(owner.identity == member.identity, both)
    for partition, spans in intervals.items():
        spans.sort(key=lambda span: span[:2])
        for (_, end, one), (start, _, other) in zip(spans, spans[1:]):
            expect(end <= start, f"partition {partition} was owned twice for {end - start} us: by {one} and by {other}")


def ownership_intervals(member):
    """Yields the intervals in which a member certainly owned each partition. Open ones end at infinity."""
    slack, since = CLOCK_MICROSECONDS + member.late_microseconds, {}
    for at, owned, _ in member.history:
        for partition in owned - since.keys():
            since[partition] = at
        for partition in since.keys() - owned:
            yield partition, since.pop(partition), at - slack
    for partition, start in since.items():
        yield partition, start, float("inf")
