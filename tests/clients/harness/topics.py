"""The cases with several topics: listing and pattern subscription."""

from .bench import record, same
from .driver import expect


def every(bench):
    """A new client lists all topics, several times."""
    topics = {bench.topic() for _ in range(3)}
    for _ in range(5):
        listed = bench.call("topics")["topics"]
        expect(topics <= set(listed), f"not in the list: {sorted(topics - set(listed))}")
        expect(len(listed) == len(set(listed)), f"listed twice: {listed}")


def pattern(bench):
    """Subscribe to the topics whose names match a pattern, and read only those."""
    lines = bench.lines(4)
    topics = [bench.topic() for _ in lines]
    for topic, line in zip(topics, lines):
        bench.produce(topic, [record(line)])
    names = "|".join(topics[:-1])
    found = bench.call("match", group=bench.name("group"), pattern=f"^({names})$", count=len(lines) - 1)["records"]
    same(sorted(zip(topics[:-1], lines)), sorted(map(tuple, found)), "record")
