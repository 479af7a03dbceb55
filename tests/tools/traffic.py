"""Checks of the tools that produce and consume records."""

import json

from harness import compacted, wire
from harness.bench import record, same
from harness.driver import expect


def console(kafka):
    """Checks a round trip, keys, resuming a group, and pattern subscription with the console tools."""
    topic, group = kafka.topic(), kafka.name("group")
    first, more = kafka.text[:60], kafka.text[60:100]

    def produce(lines, *options):
        kafka(
            "kafka-console-producer", "--topic", topic, *options, given="".join(f"{line}\n" for line in lines)
        ).expect_output()

    def consume(count, *options):
        output = kafka(
            "kafka-console-consumer", "--topic", topic, "--max-messages", count, "--timeout-ms", 30_000, *options
        )
        return output.expect_output(rf"^Processed a total of {count} messages$").out.splitlines()

    produce(first, "--compression-codec", "zstd")
    same(first, consume(60, "--group", group, "--from-beginning"), "console consumer")
    produce(more)
    same(more, consume(40, "--group", group), "console consumer of a resumed group")
    same(first[50:], consume(10, "--partition", 0, "--offset", 50), "console consumer from an offset")
    keyed = [f"{index}\t{line}" for index, line in enumerate(first)]
    produce(keyed, "--reader-property", "parse.key=true", "--reader-property", "key.separator=\t")
    output = consume(60, "--partition", 0, "--offset", 100, "--formatter-property", "print.key=true")
    same(keyed, output, "keys")
    others = [kafka.topic() for _ in range(2)]
    for other, line in zip(others, first):
        kafka("kafka-console-producer", "--topic", other, given=f"{line}\n").expect_output()
    output = kafka(
        *("kafka-console-consumer", "--include", "|".join(others), "--from-beginning"),
        *("--max-messages", len(others), "--timeout-ms", 30_000),
    )
    same(sorted(first[: len(others)]), sorted(output.expect_output().out.splitlines()), "topics that match")


def compaction(kafka):
    """The console consumer reads the last record of each key from a compacted topic, including tombstones."""
    topic, sent = kafka.topic(configs=compacted.CONFIGS), []
    keyed = [("parse.key", "true"), ("key.separator", "\t"), ("null.marker", "NULL")]
    properties = [word for name, value in keyed for word in ("--reader-property", f"{name}={value}")]

    def produce(records):
        given = "".join(f"{one['key']}\t{'NULL' if one['value'] is None else one['value']}\n" for one in records)
        kafka("kafka-console-producer", "--topic", topic, *properties, given=given).expect_output()
        sent.extend(records)

    keys = [f"key {index}" for index in range(40)]
    produce([record(line, key=key) for key, line in zip(keys * 2, kafka.text)])
    again = [record(line, key=key) for key, line in zip(keys[10:] * 2, kafka.text[80:])]
    produce([*again, *(record(None, key=key) for key in keys[::5])])
    produce([record(kafka.text[0], key="closes the segment")])
    left = compacted.left(sent)
    compacted.wait(kafka.bootstrap, topic, len(left))
    read = ("--topic", topic, "--from-beginning", "--max-messages", len(left), "--timeout-ms", 30_000)
    shown = [word for name in ("offset", "key") for word in ("--formatter-property", f"print.{name}=true")]
    output = kafka("kafka-console-consumer", *read, *shown).expect_output()
    lines = [f"Offset:{one['offset']}\t{one['key']}\t{one['value'] or 'null'}" for one in left]
    same(lines, output.out.splitlines(), "record of a compacted topic")


def perf(kafka):
    """Runs the producer and consumer perf tests with every codec, and checks the codec of the stored batches."""
    for codec in wire.CODECS:
        topic, count = kafka.topic(), 3000
        payload = kafka.file("".join(f"{line}\n" for line in kafka.text))
        load = ("--topic", topic, "--num-records", count, "--throughput", -1, "--payload-file", payload)
        output = kafka("kafka-producer-perf-test", *load, "--command-property", f"compression.type={codec}")
        output.expect_output(rf"^{count} records sent, [\d.]+ records/sec ")
        batches = wire.batches(kafka.bootstrap, topic, 0)
        expect(sum(batch.count for batch in batches) == count, f"{codec}: {topic} does not have {count} records")
        codecs = {batch.codec for batch in batches}
        expect(codec in codecs and codecs <= {codec, "none"}, f"requested {codec}, but stored as {codecs}")
        read = ("--topic", topic, "--num-records", count, "--group", kafka.name("group"), "--timeout", 30_000)
        output = kafka("kafka-consumer-perf-test", *read).expect_output(
            r"^start\.time, end\.time, data\.consumed\.in\.MB"
        )
        columns = output.out.splitlines()[-1].split(", ")
        expect(columns[4] == str(count), f"{codec}: read {columns[4]} of {count} records")


def end_to_end_latency(kafka):
    output = kafka(
        "kafka-e2e-latency",
        "--topic",
        kafka.topic(),
        "--num-records",
        200,
        "--producer-acks",
        "all",
        "--record-size",
        100,
    )
    output.expect_output(r"^Avg latency: [\d.]+ ms$", r"^Percentiles: 50th = \d+, 99th = \d+, 99\.9th = \d+$")


def events(output, name):
    lines = [json.loads(line) for line in output.out.splitlines() if line.startswith("{")]
    return [line for line in lines if line["name"] == name]


def verifiable(kafka):
    """The verifiable producer and consumer agree on what was written, and the consumer commits it."""
    topic, count = kafka.topic(3), 200
    output = kafka("kafka-verifiable-producer", "--topic", topic, "--max-messages", count, "--acks", -1).expect_output()
    (sums,) = events(output, "tool_data")
    if (sums["sent"], sums["acked"]) != (count, count):
        output.fail("not all records were sent and acknowledged")
    sent = {(one["partition"], one["offset"]) for one in events(output, "producer_send_success")}
    expect(len(sent) == count, f"{len(sent)} distinct offsets for {count} records")
    output = kafka(
        *("kafka-verifiable-consumer", "--topic", topic, "--group-id", kafka.name("group"), "--max-messages", count),
        *("--session-timeout", 30_000, "--reset-policy", "earliest"),
    ).expect_output()
    read = sum(event["count"] for event in events(output, "records_consumed"))
    expect(read == count, f"the consumer read {read} of {count} records")
    commits = events(output, "offsets_committed")
    if not commits or not all(event["success"] for event in commits):
        output.fail("a commit failed")
    committed = {entry["partition"]: entry["offset"] for event in commits for entry in event["offsets"]}
    ends = {partition: offset + 1 for partition, offset in sorted(sent)}
    expect(committed == ends, f"committed {committed}, written up to {ends}")


def client_compatibility(kafka):
    """Runs Kafka's own test of the features that a client expects from a broker."""
    topic = kafka.topic()
    expected = {
        "offsets-for-times-supported": True,
        "cluster-id-supported": True,
        "expect-record-too-large-exception": False,
        "num-cluster-nodes": len(wire.brokers(kafka.bootstrap, topic)[0]),
        "create-topics-supported": True,
        "describe-acls-supported": True,
        "describe-configs-supported": True,
        "idempotent-producer-supported": True,
    }
    # The test creates a topic with this name and does not delete it.
    kafka("kafka-topics", "--delete", "--if-exists", "--topic", "newtopic").expect_output()
    options = [word for name, value in expected.items() for word in (f"--{name}", value)]
    kafka("client-compatibility-test", "--topic", topic, *options).expect_output(r"^SUCCESS\.").expect_no_output(
        "FAILED"
    )
