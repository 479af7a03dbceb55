"""The checks of share groups, which deliver each record at least once."""

import copy
import json
import os
import re
import subprocess
from collections import Counter
from concurrent.futures import ThreadPoolExecutor

from checks import franz_go_tests, kill, numbers, text
from harness.bench import same
from harness.driver import expect
from launcher import until
from share_groups import CONSUMER, GROUPS, lag

FRANZ_GO_TESTS = ("TestShareGroup", "TestShareGroupAckOnClose", "TestShareGroupETL", "TestShareGroupOffsetsAdmin")
# Confluent's client for Node includes the sources of librdkafka 2.15.1, with their tests.
LIBRDKAFKA_SOURCES = "@confluentinc/kafka-javascript@1.10.1"
# Tests 0182, 0183 and 0186 use only librdkafka's mock cluster.
LIBRDKAFKA_TESTS = [f"{number:04}" for number in (*range(170, 182), 184, 185)]
# The settings of librdkafka's own test cluster.
LIBRDKAFKA_SETTINGS = {"group.share.min.record.lock.duration.ms": 1000, "num.partitions": 4}
# The last assertion of test 0172 expects both consumers to get some of 400 records. A member gets its partitions within
# moments, so one consumer can take them all before the other has joined.
UNEVEN_SPLIT = '"explicit_cnt > 0": Explicit consumer received no records'
# A worker prints a record and its newline separately, so a log message in the same file could come between them.
WORKER_LOG_CONFIGURATION = """
<Configuration shutdownHook="disable">
<Appenders><File name="F" fileName="{log}"><PatternLayout pattern="%p %d %m%n"/></File></Appenders>
<Loggers><Logger name="org.apache.kafka.clients.NetworkClient" level="DEBUG"/>
<Root level="INFO"><AppenderRef ref="F"/></Root></Loggers></Configuration>
"""
SUCCESSFUL_HEARTBEAT = re.compile(r"ShareGroupHeartbeatResponseData\(throttleTimeMs=\d+, errorCode=0,")


def console(kafka, nodes, _):
    """Two console share consumers get every record, and none again once the group has had no lag."""
    topic, group, written, finished = nodes.topic("jobs", 3), "workers", [], Counter()
    nodes.run_ok("config", "set", "--group", group, "share.auto.offset.reset=earliest")
    logs = [kafka.file("") for _ in range(2)]
    workers = [start_worker(kafka, topic, group, log) for log in logs]

    def delivered():
        return Counter(line for worker in workers for line in worker.text().splitlines() if line.isdigit())

    def produce():
        lines = numbers(1_000, len(written))
        nodes.run_ok("produce", topic, given=text(lines))
        written.extend(lines)

    try:
        for _ in range(3):
            produce()
            workers[0].until(lambda: len(delivered()) > len(finished), "the new records begin to arrive")
            nodes.crash()
            produce()
            workers[0].until(lambda: len(delivered()) >= len(written), "all records arrive")
            workers[1].until(lambda: lag(kafka, group) == 0, "the group has no lag")
            before, finished = finished, delivered()
            same(written, sorted(finished, key=int), "delivered")
            expect(all(finished[line] == before[line] for line in before), "a finished record was delivered again")
        # Java sends its leave only once, to the coordinator that it knows, and only a heartbeat tells it of a move.
        await_heartbeats(workers, logs)
        for worker in workers:
            worker.stop()
        expect_no_members(nodes, group, "after the workers have left")
    except Exception:
        for log in logs:
            print(text([line for line in log.read_text().splitlines() if not line.startswith("DEBUG")][-25:]))
        raise
    finally:
        for worker in workers:
            kill(worker)
    kafka(GROUPS, "--reset-offsets", "--group", group, "--topic", topic, "--to-earliest", "--execute").expect_output()
    nodes.crash()
    until(lambda: lag(kafka, group) == len(written), "the reset has outlasted a crash")
    expect_no_members(nodes, group, "after a crash")


def start_worker(kafka, topic, group, log):
    """Starts a console share consumer that writes its log, including the responses that it gets, to the file `log`."""
    verbose = copy.copy(kafka)
    verbose.log = log.with_suffix(".xml")
    verbose.log.write_text(WORKER_LOG_CONFIGURATION.format(log=log))
    return verbose.start(CONSUMER, "--topic", topic, "--group", group)


def await_heartbeats(workers, logs):
    """Waits until another heartbeat of each worker has succeeded."""

    def count(log):
        return len(SUCCESSFUL_HEARTBEAT.findall(log.read_text()))

    counts = [count(log) for log in logs]
    for worker, log, before in zip(workers, logs, counts):
        worker.until(lambda: count(log) > before, "a heartbeat succeeds")


def expect_no_members(nodes, group, when):
    """Does not wait, because the session timeout would also remove a member whose leave was lost."""
    members = json.loads(nodes.run_ok("group", "describe", group, "-o", "json"))["members"]
    expect(not members, f"the group has members {when}: {members}")


def franz_go(kafka, nodes, _):
    """franz-go's own tests of share groups. A node is killed while the longest one runs."""
    tests = franz_go_tests(kafka, nodes, "^TestShareGroup", records=50_000)
    try:
        tests.until(lambda: tests.text().count("--- PASS") >= len(FRANZ_GO_TESTS) - 1, "the short tests pass")
        expect(tests.process.poll() is None, "the tests have ended before the crash")
        nodes.crash()
        has_passed = tests.process.wait() == 0 and all(f"--- PASS: {it} " in tests.text() for it in FRANZ_GO_TESTS)
        expect(has_passed, tests.text()[-3000:])
    finally:
        kill(tests)


def librdkafka(kafka, nodes, tools):
    """librdkafka's own tests of share consumers. No node is killed, because a refused connection fails them."""
    runner = build_librdkafka_tests(kafka.scratch, tools)
    config = kafka.file([("bootstrap.servers", nodes.bootstrap)])
    environment = os.environ | {"RDKAFKA_TEST_CONF": str(config), "TEST_KAFKA_VERSION": "4.3.0", "CI": "true"}

    def failure(test):
        # The other cases of 0174 write one record at a time, for half an hour.
        selection = {"TESTS": test, "SUBTESTS": "chaos" if test == "0174" else ""}
        ran = subprocess.run(
            [runner, "-L", "-S", "-p1"],
            env=environment | selection,
            cwd=kafka.scratch,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            errors="replace",
        )
        has_passed = ran.returncode == 0 and ": PASS (" in ran.stdout
        is_excused = test == "0172" and UNEVEN_SPLIT in ran.stdout
        return "" if has_passed or is_excused else f"test {test}: {ran.stdout[-3000:]}\n"

    # Test 0179 expects a response with only one of two partitions, which is certain only if their leaders differ.
    tests = [test for test in LIBRDKAFKA_TESTS if test != "0179" or nodes.count > 1]
    # Test 0174 stops its consumers after 48 s even if its producers have not finished, so it must not share the CPU.
    tests.remove("0174")
    with ThreadPoolExecutor(len(tests)) as pool:
        failures = "".join(pool.map(failure, tests))
    failures += failure("0174")
    expect(not failures, failures)


def build_librdkafka_tests(scratch, tools):
    """Links the tests of share consumers with the librdkafka of the Python client, and returns their runner."""
    subprocess.run(["npm", "pack", "--silent", LIBRDKAFKA_SOURCES], cwd=scratch, stdout=subprocess.DEVNULL, check=True)
    subprocess.run(["tar", "-xf", *scratch.glob("*.tgz"), "-C", scratch], check=True)
    root = scratch / "package/deps/librdkafka"
    subprocess.run(["bash", "configure"], cwd=root, stdout=subprocess.DEVNULL, check=True)
    (library,) = tools.glob("python/lib/*/site-packages/confluent_kafka.libs/librdkafka*")
    sources = [f"tests/{name}.c" for name in ("test", "rusage", "sockem", "sockem_ctrl")]
    sources += [f"src/{name}.c" for name in ("rdlist", "tinycthread", "tinycthread_extra")]
    # The runner skips the tests that are not linked, because their addresses are then null.
    linking = [library, f"-Wl,-rpath,{library.parent}", "-no-pie", "-Wl,--unresolved-symbols=ignore-in-object-files"]
    command = ["cc", "-w", "-Isrc", "-o", "runner", *sources, *root.glob("tests/01[78]?-share*.c"), *linking, "-lm"]
    subprocess.run(command, cwd=root, check=True)
    return root / "runner"
