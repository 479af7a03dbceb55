"""The loads. `riverrun-bench` runs once in each round, and the others run in threads for the whole time."""

import itertools
import json
import subprocess
import threading
import time
import traceback
from array import array
from collections.abc import Iterable, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any

from confluent_kafka import (
    AcknowledgeType,
    Consumer,
    KafkaError,
    KafkaException,
    Message,
    ShareConsumer,
    TopicPartition,
)
from confluent_kafka.admin import AdminClient, AlterConfigOpType, ConfigEntry, ConfigResource

from clients import Load
from harness.driver import expect
from harness.secured import Files
from launcher import SECONDS, Commands, Failed, Process, until

# The topic of the transactional producer, which the migration's rehearsal provides.
ORDERS = "orders"
SHARE_GROUP = "workers"
UNSEEN = -1
# Each topic of the churn costs three processes.
CHURN_SECONDS = 4
# The time before a failed load starts again.
RESTART_SECONDS = 10


class Bench:
    """`riverrun-bench` on one topic, which outlasts the rounds."""

    def __init__(self, program: Path, cluster: Commands, topic: str, options: Sequence[object], folder: Path) -> None:
        self.topic, self.log, self.result = topic, folder / f"{topic}.log", folder / f"{topic}.json"
        self.command = [program, "run", "replicated", "-b", cluster.bootstrap, *cluster.client_options, *options]
        self.command += ["--topic", topic, "--idempotent", "--adaptive", "--warm-up", 0, "--json", self.result]
        # A late generator would only make the latencies invalid, which are not judged.
        self.command += ["--slip-max", "1h"]
        # Syncs cost most of the CPU time, and a machine that is overloaded causes warnings.
        self.command += ["--producers", 1, "--linger-ms", 100]
        self.checked = 0
        # The number of records that compaction had removed at the end of each round.
        self.removed: list[int] = []

    def start(self, seconds: int) -> None:
        self.result.unlink(missing_ok=True)
        self.process = Process([*self.command, "--duration", seconds], self.log)

    def finish(self, seconds: int, *, may_remove: bool) -> None:
        """Waits for the end of the round, and checks its result."""
        try:
            if code := self.process.wait(seconds + SECONDS):
                raise self.process.failure(f"{self.topic}: riverrun-bench has exited with code {code}")
        finally:
            self.process.end()
        result = json.loads(self.result.read_text())
        checks = result["verification"]
        self.checked += checks["checked"]
        self.removed.append(checks["removed"])
        # The command itself accepts all of these.
        missed = [result["unanswered_records"], result.get("unread_records"), checks["unchecked"], checks["unnumbered"]]
        if not checks["checked"] or any(missed) or (checks["removed"] and not may_remove):
            raise Failed(f"{self.topic}: not every record was acknowledged and checked: {result['verdict']} {checks}")


class Worker(threading.Thread):
    """A load that counts the requests that have succeeded. After a failure, it starts again."""

    def __init__(self, name: str) -> None:
        super().__init__(name=name, daemon=True)
        self.count, self.is_over = 0, threading.Event()
        # The failures that have not been reported yet.
        self.errors: list[str] = []

    def run(self) -> None:
        while not self.is_over.is_set():
            try:
                self.work()
            except Exception:
                self.errors.append(traceback.format_exc())
                self.is_over.wait(RESTART_SECONDS)

    def work(self) -> None:
        raise NotImplementedError

    def stop(self) -> None:
        self.is_over.set()
        self.join(SECONDS)
        expect(not self.is_alive(), f"{self.name}: the load does not stop")


class Transactions(Load, Worker):
    """The transactional producer of the migration's rehearsal. It counts the committed numbers."""

    start, stop = Worker.start, Worker.stop

    def __init__(self, files: Files, bootstrap: str) -> None:
        Worker.__init__(self, "transactions")
        Load.__init__(self, files)
        self.bootstrap = bootstrap

    def work(self) -> None:
        self.error = None
        self.write(self.bootstrap)
        self.check()


class Reader(Worker):
    """Reads the committed numbers. Each may be delivered again, but only from the same offset."""

    def __init__(self, name: str, settings: dict[str, Any]) -> None:
        super().__init__(name)
        self.settings, self.offsets = settings, array("q")
        # The first number that has not been read.
        self.missing = 0

    def take(self, messages: Iterable[Message]) -> None:
        for message in messages:
            if error := message.error():
                expect(not error.fatal(), str(error))
                continue
            number, offset = int(message.value()), message.offset()
            expect(message.key() == message.value(), f"number {number} has the key {message.key()}")
            self.offsets.extend([UNSEEN] * (number + 1 - len(self.offsets)))
            # An aborted transaction has the numbers of the next one.
            first = self.offsets[number]
            expect(first in (UNSEEN, offset), f"number {number} is committed at the offsets {first} and {offset}")
            self.offsets[number] = offset
        while self.missing < len(self.offsets) and self.offsets[self.missing] != UNSEEN:
            self.missing += 1


class Group(Reader):
    """Two members of the consumer protocol, of which one is replaced in every round. It counts their commits."""

    def __init__(self, settings: dict[str, Any], round_seconds: int) -> None:
        own = {"group.id": "readers", "group.protocol": "consumer", "auto.offset.reset": "earliest"}
        # librdkafka can deadlock when it goes back to its bootstrap servers (docs/compatibility.md).
        own |= {"metadata.recovery.strategy": "none", "isolation.level": "read_committed"}
        # A closing librdkafka consumer drops the records that it has fetched, but would store the offsets of the
        # transaction markers among them.
        own |= {"enable.auto.offset.store": "false"}
        super().__init__("consumer group", settings | own | {"auto.commit.interval.ms": 500, "on_commit": self.note})
        self.round_seconds = round_seconds

    def note(self, error: KafkaError | None, partitions: list[TopicPartition]) -> None:
        self.count += not error and not any(it.error for it in partitions)

    def work(self) -> None:
        members: list[Consumer] = []
        try:
            self.read(members)
        finally:
            for member in members:
                member.close()

    def read(self, members: list[Consumer]) -> None:
        while not self.is_over.is_set():
            members.append(Consumer(self.settings))
            members[-1].subscribe([ORDERS])
            if len(members) > 2:
                members.pop(0).close()
            replaced_at = time.monotonic() + self.round_seconds
            while time.monotonic() < replaced_at and not self.is_over.is_set():
                for member in members:
                    self.take(messages := member.consume(1_000, 0.1))
                    for message in (it for it in messages if not it.error()):
                        # This fails if the partition has moved to the other member.
                        with suppress(KafkaException):
                            member.store_offsets(message)


class Queue(Reader):
    """A member of a share group. It counts its confirmed acknowledgements."""

    def __init__(self, settings: dict[str, Any]) -> None:
        super().__init__("share group", settings | {"group.id": SHARE_GROUP, "share.acknowledgement.mode": "explicit"})

    def work(self) -> None:
        with ShareConsumer(self.settings) as member:
            member.subscribe([ORDERS])
            while not self.is_over.is_set():
                if jobs := list(member.poll(0.5)):
                    self.take(jobs)
                    for job in jobs:
                        member.acknowledge(job, AcknowledgeType.ACCEPT)
                    self.count += None in member.commit_sync(10).values()


class Churn(Worker):
    """Creates a topic, writes to it, changes its config, and deletes it. It counts the topics."""

    def __init__(self, cluster: Commands, settings: dict[str, Any], changes_per_second: int) -> None:
        super().__init__("topic churn")
        self.cluster, self.admin, self.changes_per_second = cluster, AdminClient(settings), changes_per_second

    def work(self) -> None:
        due, values = time.monotonic(), itertools.count(1 << 30)
        while not self.is_over.wait(max(0, due - time.monotonic())):
            due += CHURN_SECONDS
            topic = f"churn-{self.count}"
            self.repeat("topic", "create", topic, "--partitions", 2, "--if-not-exists")
            self.repeat("produce", topic, given="record\n")
            changes = []
            for value in itertools.islice(values, self.changes_per_second * CHURN_SECONDS):
                entry = ConfigEntry("retention.ms", str(value), incremental_operation=AlterConfigOpType.SET)
                resource = ConfigResource("topic", topic, incremental_configs=[entry])
                changes += self.admin.incremental_alter_configs([resource], request_timeout=3).values()
            for change in changes:
                # A fault may fail some. The metadata log's snapshots show that enough have succeeded.
                with suppress(KafkaException):
                    change.result()
            self.repeat("topic", "delete", topic, "--if-exists")
            self.count += 1

    def repeat(self, *words: object, given: str = "") -> None:
        def succeeds() -> bool:
            with suppress(subprocess.TimeoutExpired):
                return self.cluster.run(*words, given=given).returncode == 0
            return False

        until(succeeds, f"`riverrun {' '.join(map(str, words))}` succeeds", pause=1)
