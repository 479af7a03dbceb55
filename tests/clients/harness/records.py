"""The cases without a group. Each client reads back the records that it wrote."""

import itertools

from . import compacted, wire
from .bench import record, same
from .driver import expect

FIRST_TIMESTAMP = 1_700_000_000_000


def values(records):
    return [record["value"] for record in records]


def codecs(bench):
    """Write and read with all five codecs; the stored batches have the right codec."""
    for codec in wire.CODECS:
        topic, sent = bench.topic(), bench.lines(200)
        bench.produce(topic, [record(line) for line in sent], codec=codec)
        (got,) = bench.fetch(topic, (0, len(sent)))
        same(sent, values(got), codec)
        # A client may leave a batch uncompressed if the codec would not shrink it.
        used = {batch.codec for batch in bench.batches(topic)}
        expect(codec in used and used <= {codec, "none"}, f"requested {codec}, but the stored batches have {used}")


def shapes(bench):
    """Records with keys and headers, null and empty keys, null and empty values."""
    lines, topic = bench.lines(6), bench.topic()
    headers = [("source", "licence"), ("part", "1"), ("part", "2"), ("empty", ""), ("größe", "vierzig ½")]
    sent = [
        record(lines[0], key="key"),
        record(lines[1]),
        record("", key="empty value"),
        record("", key=""),
        record(None, key="null value"),
        record(lines[2], key="with headers", headers=headers),
        record(lines[3], headers=headers[:1]),
        record(lines[4] + " – Grüße, 世界", key="ключ"),
    ]
    bench.produce(topic, sent)
    (got,) = bench.fetch(topic, (0, len(sent)))
    same(range(len(sent)), [one["offset"] for one in got], "offsets")
    same(sent, [{name: one[name] for name in sent[0]} for one in got], "record")


def idempotence(bench):
    """An idempotent producer: every batch has its producer ID, and the sequence numbers have no gaps."""
    topic, sent = bench.topic(), bench.lines(500)
    bench.produce(topic, [record(line) for line in sent], codec="lz4", idempotent=True)
    (got,) = bench.fetch(topic, (0, len(sent)))
    same(sent, values(got), "idempotent")
    batches = bench.batches(topic)
    producers = {batch.producer_id for batch in batches}
    expect(len(producers) == 1 and min(producers) >= 0, f"producer ids of the stored batches: {producers}")
    same([batch.base_offset for batch in batches], [batch.base_sequence for batch in batches], "base sequence")


def timestamps(bench):
    """The producer's timestamps are kept."""
    topic = bench.topic()
    sent = [record(line, timestamp=FIRST_TIMESTAMP + 1000 * index) for index, line in enumerate(bench.lines(50))]
    bench.produce(topic, sent)
    (got,) = bench.fetch(topic, (0, len(sent)))
    same([one["timestamp"] for one in sent], [one["timestamp"] for one in got], "timestamp")


def times(bench):
    """The offset for a time is that of the first record at or after it."""
    topic, lines = bench.topic(), bench.lines(50)
    given = "timestamps" not in bench.client.absent
    bench.produce(
        topic,
        [
            record(line, **({"timestamp": FIRST_TIMESTAMP + 1000 * index} if given else {}))
            for index, line in enumerate(lines)
        ],
    )
    (got,) = bench.fetch(topic, (0, len(lines)))
    stored = [one["timestamp"] for one in got]
    queries = [stored[0] - 500, stored[0], stored[17] - 1, stored[17], stored[49]]
    expected = [next(offset for offset, one in enumerate(stored) if one >= timestamp) for timestamp in queries]
    same(expected, bench.call("times", topic=topic, partition=0, timestamps=queries)["offsets"], "offset for a time")


def seek(bench):
    """Seek forward, back, to the beginning and to the last record, within and between batches."""
    topic, sent = bench.topic(), bench.lines(200)
    for part in (sent[:80], sent[80:]):
        bench.produce(topic, [record(line) for line in part], codec="gzip")
    reads = [(150, 10), (20, 5), (0, 3), (199, 1), (75, 50)]
    for (offset, count), got in zip(reads, bench.fetch(topic, *reads), strict=True):
        same(list(range(offset, offset + count)), [one["offset"] for one in got], f"offset after a seek to {offset}")
        same(sent[offset : offset + count], values(got), f"after a seek to {offset}")


def compaction(bench):
    """Read a compacted topic: the last record of each key, tombstones included, at its offset, and nothing else."""
    topic, keys, sent = bench.topic(configs=compacted.CONFIGS), [f"key {index}" for index in range(50)], []

    def produce(records, codec="none"):
        bench.produce(topic, records, codec=codec)
        sent.extend(records)

    produce([record(None, key=key) for key in keys[::10]])
    # Compaction removes a different range from each batch, and all of the first.
    for first, codec in zip((0, 0, 10, 20, 30), wire.CODECS):
        produce([record(line, key=key) for key, line in zip(keys[first:] * 2, bench.lines(100))], codec)
    produce([record(None, key=key) for key in keys[5::10]])
    produce([record(line, key="closes the segment") for line in bench.lines(1)])
    left = compacted.left(sent)
    compacted.wait(bench.bootstrap, topic, len(left))
    gap = next(one["offset"] + 1 for one, other in itertools.pairwise(left) if other["offset"] > one["offset"] + 1)
    after_gap = [one for one in left if one["offset"] > gap]
    for wanted, got in zip((left, after_gap), bench.fetch(topic, (0, len(left)), (gap, len(after_gap))), strict=True):
        compacted.check(wanted, got)


def transaction(bench):
    """Two instances of a transactional producer each commit a transaction."""
    topic, name, lines = bench.topic(), bench.name("transactional"), bench.lines(2)
    for line in lines:
        bench.call("transact", topic=topic, transactional_id=name, value=line)
    (read,) = bench.fetch(topic, (0, 2))
    same(lines, values(read), "value")
    same([0, 2], [one["offset"] for one in read], "offset")
