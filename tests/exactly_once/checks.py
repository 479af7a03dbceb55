"""The checks. Each gets Kafka's tools and the nodes, and kills a node at least once."""

import json
import os
import re
import subprocess
import threading
from pathlib import Path

from connect import CONVERTER, Worker
from harness.bench import Bench, same
from harness.clients import all_clients
from harness.driver import expect
from harness.groups import Group
from harness.history import ownership_intervals
from kafka import Running
from launcher import reserve_port, until
from programs import SMOKE_PARTITIONS, SMOKE_TOPICS

HERE = Path(__file__).resolve().parent

# A test of franz-go fails with the first error of its consumers, and prints the later ones in another format.
FRANZ_GO_MESSAGE = re.compile(r"(?:_test\.go:\d+|testConsumer sendErr group=\w+): (.*)|^(panic: .*)", re.MULTILINE)
# What franz-go's tests log without failing.
FRANZ_GO_NOTE = re.compile(r"deleting |unable to delete |FAILED TESTING -- |pre-KIP-1251 |\S+ completed in ")
# franz-go reports this if it joins a group just as the broker dies, or if 20 heartbeats fail before the broker is back.
# It would go on, but its test gives up.
FRANZ_GO_LOST_BROKER = re.compile(
    r"poll got unexpected errs: \[\{ 0 unable to join group session: "
    r"(consumer group \w+ heartbeat has been failing for \d+ consecutive attempts, still retrying: )?"
    r"(unable to dial|broker closed the connection)"
)
FRANZ_GO_ATTEMPTS = 3


def numbers(count, first=0):
    return [str(number) for number in range(first, first + count)]


def text(lines):
    return "".join(f"{line}\n" for line in lines)


def kill(running):
    running.process.kill()
    running.process.wait()


def copier(kafka, nodes, _):
    """Kafka's TransactionalMessageCopier, with random aborts, is killed together with a node."""
    source, sink, lines = nodes.topic("input"), nodes.topic("output", 3), numbers(1_000)
    nodes.run_ok("produce", source, given=text(lines))
    arguments = [
        *("--broker-list", nodes.bootstrap, "--transactional-id", "copier", "--consumer-group", "copier"),
        *("--input-topic", source, "--input-partition", 0, "--output-topic", sink),
        *("--transaction-size", 50, "--enable-random-aborts"),
        # A new copier reads its position before it fences the killed one, so it waits for this timeout.
        *("--transaction-timeout", 5_000),
    ]
    running = kafka.start("transactional-copier", *arguments)

    def has_copied(count):
        nonlocal running
        # The copier exits after some of the errors that a killed node causes.
        if running.process.poll() is not None:
            running = kafka.start("transactional-copier", *arguments)
        return len(nodes.committed(sink)) >= count

    try:
        until(lambda: has_copied(1), "the copier commits")
        nodes.crash()
        until(lambda: has_copied(len(lines) // 2), "the copier continues")
        kill(running)
        nodes.crash()
        until(lambda: has_copied(len(lines)), "the copier finishes")
    finally:
        kill(running)
    same(lines, sorted(nodes.committed(sink), key=int), "copied")


def streams(kafka, nodes, _):
    """Streams' smoke test with `exactly_once_v2`: its driver writes for 90 s and then verifies every aggregate."""
    for topic in SMOKE_TOPICS:
        nodes.topic(topic, SMOKE_PARTITIONS)
    settings = [("bootstrap.servers", nodes.bootstrap), ("processing.guarantee", "exactly_once_v2")]
    properties = kafka.file([*settings, ("state.dir", kafka.scratch)])
    app = kafka.start("streams-smoke-test", properties, "process")
    driver = kafka.start("streams-smoke-test", properties, "run")

    def echoed():
        return len(nodes.committed("echo", "-f", r"%o\n"))

    try:
        for count in (1_000, 2_500):
            until(lambda: echoed() >= count, f"{count} records are processed")
            nodes.crash()
        driver.process.wait(400)
    finally:
        kill(app)
        kill(driver)
    words = driver.text().split()
    has_passed = "ALL-RECORDS-DELIVERED" in words and "SUCCESS" in words
    expect(has_passed and "PROCESSED-MORE-THAN-GENERATED" not in words, driver.text()[-2000:])


def connect(kafka, nodes, _):
    """Connect's file source has each line once, although its worker is killed in the middle of the file."""
    topic, source, port, lines = nodes.topic("lines"), kafka.file(""), reserve_port(), []
    kinds = ("config", "offset", "status")
    properties = kafka.file(
        [
            *(("bootstrap.servers", nodes.bootstrap), ("key.converter", CONVERTER), ("value.converter", CONVERTER)),
            *(("group.id", "connect"), ("listeners", f"HTTP://127.0.0.1:{port}"), ("plugin.discovery", "only_scan")),
            *(("exactly.once.source.support", "enabled"), ("scheduled.rebalance.max.delay.ms", 0)),
            *(("offset.storage.partitions", 2), ("status.storage.partitions", 1)),
            # A new worker does not start while the old one's transaction is open in the topic of offsets.
            ("producer.transaction.timeout.ms", 15_000),
            *((f"{kind}.storage.topic", f"connect-{kind}") for kind in kinds),
            *((f"{kind}.storage.replication.factor", nodes.count) for kind in kinds),
        ]
    )

    def append():
        while not is_over.wait(0.05):
            new = numbers(10, len(lines))
            with open(source, "a") as file:
                file.write(text(new))
            lines.extend(new)

    def await_lines():
        count = max(len(lines), 1)
        worker.running.until(lambda: len(nodes.committed(topic)) >= count, f"{count} lines arrive")

    is_over, worker = threading.Event(), Worker(kafka, properties, port)
    writer = threading.Thread(target=append)
    writer.start()
    try:
        # The source holds back the lines that it has read beyond a full batch, so batches must never fill.
        connector = {"connector.class": "FileStreamSource", "topic": topic, "file": str(source), "batch.size": 10**6}
        worker.do("PUT", "/connectors/lines/config", connector | {"exactly.once.support": "required"})
        await_lines()
        nodes.crash()
        await_lines()
        kill(worker.running)
        worker = Worker(kafka, properties, port)
        is_over.set()
        writer.join()
        await_lines()
    finally:
        is_over.set()
        kill(worker.running)
    same(lines, nodes.committed(topic), "through Connect")


def flink(kafka, nodes, tools):
    """Flink's exactly-once sink recovers from a checkpoint, with both ways to name its transactions."""
    libraries, stamp = tools.parent / "flink", tools.parent / "flink.made"
    pom = HERE / "flink/pom.xml"
    if not stamp.exists() or stamp.read_text() != pom.read_text():
        subprocess.run(["rm", "-rf", libraries], check=True)
        copy = ["dependency:copy-dependencies", f"-DoutputDirectory={libraries}"]
        subprocess.run(["mvn", "-q", "-B", "-f", pom, *copy], check=True)
        stamp.write_text(pom.read_text())
    classes = f"{libraries}/*:{kafka.scratch}"
    subprocess.run(["javac", "-proc:none", "-cp", classes, "-d", kafka.scratch, HERE / "flink/Job.java"], check=True)
    for naming in ("INCREMENTING", "POOLING"):
        topic, lines, log = nodes.topic(naming.lower(), 2), numbers(6_000), kafka.scratch / f"{naming}.log"
        command = [*kafka.java[:4], "-cp", classes, "Job", nodes.bootstrap, topic, naming, str(len(lines))]
        with open(log, "wb") as file:
            job = Running("Flink", subprocess.Popen(command, stdout=file, stderr=file, cwd=kafka.scratch), log)
        try:
            job.until(lambda: nodes.committed(topic), "the job commits")
            nodes.crash()
            expect(job.process.wait(300) == 0 and "failing once" in job.text(), job.text()[-2000:])
        finally:
            kill(job)
        until(lambda: len(nodes.committed(topic)) >= len(lines), "the last transaction is visible")
        same(lines, sorted(nodes.committed(topic), key=int), f"through Flink, {naming}")


def franz_go(kafka, nodes, _):
    """franz-go's own tests of chains of transactional and plain consumer groups."""
    for attempt in range(1, FRANZ_GO_ATTEMPTS + 1):
        tests = franz_go_tests(kafka, nodes, "TestTxnEtl|TestGroupETL", records=5_000)
        try:
            tests.until(
                lambda: json.loads(nodes.run_ok("txn", "list", "--open", "-o", "json")), "a transaction is open"
            )
            nodes.crash()
            if tests.process.wait() == 0 and "--- PASS: TestTxnEtl" in tests.text():
                return
        finally:
            kill(tests)
        logged = map("".join, FRANZ_GO_MESSAGE.findall(tests.text()))
        errors = [line for line in logged if not FRANZ_GO_NOTE.match(line)]
        has_lost_broker = errors and all(map(FRANZ_GO_LOST_BROKER.match, errors))
        may_repeat = has_lost_broker and "--- PASS: TestTxnEtl (" in tests.text() and attempt < FRANZ_GO_ATTEMPTS
        expect(may_repeat, "\n".join([*errors[:20], tests.text()[-1000:]]))
        print(f"  the tests run again, after: {errors[0]}", flush=True)


def franz_go_tests(kafka, nodes, pattern, records):
    """Starts those of franz-go's tests whose names match a pattern."""
    binary = kafka.scratch / "kgo.test"
    package = "github.com/twmb/franz-go/pkg/kgo"
    subprocess.run(["go", "test", "-c", "-vet=off", "-o", binary, package], cwd=HERE.parent / "clients", check=True)
    # The first lookup of a group starts the coordinators, and some tests do not retry while those are loading.
    # These groups belong to the four partitions of the offsets topic.
    for group in "abcd":
        described = nodes.run("group", "describe", group)
        expect("there is no group" in described.stderr, f"no coordinator for {group}: {described.stderr}")
    settings = {"KGO_SEEDS": nodes.bootstrap, "KGO_TEST_RF": str(nodes.count), "KGO_TEST_RECORDS": str(records)}
    log = kafka.scratch / "kgo.log"
    with open(log, "wb") as file:
        command = [binary, "-test.v", "-test.run", pattern, "-test.timeout", "10m"]
        environment = os.environ | settings | {"KGO_LOG_LEVEL": "none"}
        return Running("kgo", subprocess.Popen(command, stdout=file, stderr=file, env=environment), log)


def group_protocols(kafka, nodes, tools):
    """Java, librdkafka and franz-go consumers of one group restart with the consumer protocol, and then without."""
    clients = [it for it in all_clients(tools) if it.name in ("confluent-kafka", "franz-go", "java")]
    bench = Bench(clients, nodes.addresses[1], kafka.text, kafka.scratch, kafka.run_id)
    try:
        group = Group(bench, "range", session_ms=20_000)
        for client in clients:
            group.join(client.name)
        await_balance(nodes, group)
        group.wave()
        for assignor, kind in (("broker", "consumer"), ("range", "classic")):
            for member in list(group.members):
                group.leave(member)
                group.join(member.driver.client.name, assignor=assignor)
                await_balance(nodes, group)
                group.wave()
            (listed,) = json.loads(nodes.run_ok("group", "list", "-o", "json"))
            expect(listed["type"].lower() == kind, f"the group is not of the type {kind}: {listed}")
            if kind == "consumer":
                print(f"  a moving partition was idle for at most {handover_seconds(nodes, group):.3f} s", flush=True)
                # librdkafka reports a new partition before its OffsetFetch, which fails if the coordinator changes.
                group.wave()
            nodes.crash()
            await_balance(nodes, group)
            group.wave()
        group.close()
        group.check()
    finally:
        bench.stop()


def await_balance(nodes, group):
    """Waits until no partition has to move, because one that moved before a commit would be read again."""

    def is_balanced():
        counts = [len(member.owned) for member in group.members]
        return group.is_stable() and max(counts) - min(counts) <= 1

    def is_settled():
        return [it["state"] for it in json.loads(nodes.run("group", "list", "-o", "json").stdout or "[]")] == ["Stable"]

    group.until(is_balanced, "the members have equal shares")
    # A classic member learns of a new member only with its next heartbeat, and then gives up all its partitions.
    until(is_settled, "the coordinator calls the group stable")
    group.until(is_balanced, "the members still have equal shares")


def handover_seconds(nodes, group):
    """Adds a member and removes it again. Returns the longest time for which a partition that it got had no owner."""
    others, joined = list(group.members), group.join("franz-go", assignor="broker")
    await_balance(nodes, group)
    gained = {partition: start for partition, start, _ in ownership_intervals(joined)}
    losses = [(partition, end) for other in others for partition, _, end in ownership_intervals(other)]
    idle = [at - max(end for lost, end in losses if lost == moved and end <= at) for moved, at in gained.items()]
    group.leave(joined)
    await_balance(nodes, group)
    return max(idle) / 1e6


def upgrade(nodes, earlier):
    """Nodes of an earlier release are upgraded under load, go back, are upgraded again, and then run transactions."""
    topic, written, is_over = nodes.topic("load", 3), [], threading.Event()

    def produce():
        first = 0
        while not is_over.wait(0.05):
            lines, first = numbers(100, first), first + 100
            if nodes.run("produce", topic, given=text(lines)).returncode == 0:
                written.extend(lines)

    def roll(binary, which):
        for node in which:
            before = len(written)
            nodes.restart(node, binary)
            nodes.await_health()
            until(lambda: len(written) > before + 100, "records are written")

    def transact(value):
        return nodes.run("produce", topic, "--transactional-id", "first", given=value)

    load = threading.Thread(target=produce)
    load.start()
    try:
        roll(None, nodes.addresses)
        nodes.run_ok("txn", "list")
        roll(earlier, nodes.addresses)
        roll(None, list(nodes.addresses)[:-1])
        expect(transact("too early").returncode != 0, "a transaction was committed with a node of the earlier release")
        roll(None, [nodes.count])
        committed = transact("committed")
        expect(committed.returncode == 0, committed.stderr)
        nodes.crash()
    finally:
        is_over.set()
        load.join()
    read = nodes.committed(topic)
    expect(read.count("committed") == 1 and "too early" not in read, "the transactions are not as they ended")
    expect(set(written) <= set(read), f"{len(set(written) - set(read))} acknowledged records are lost")
    nodes.restart(1, earlier)
    expect(nodes.processes[1].wait(60) != 0, "the earlier release opened data with transactions")
    nodes.start(1)
    nodes.await_health()
