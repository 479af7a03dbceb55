"""The producers and consumers that run throughout the test and record the history."""

import itertools
import logging
import threading
import time
from collections import defaultdict
from contextlib import suppress
from pathlib import Path
from typing import Any

from confluent_kafka import Consumer, KafkaError, KafkaException, Message, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, NewTopic

from history import Commit, History, Position, Record

TOPIC, PARTITIONS = "faults", 3
PRODUCERS = 3
# The rate per producer, spread round-robin over the partitions.
RECORDS_PER_SECOND = 30
# The sizes of normal values and of every tenth value, chosen so that segments fill within seconds.
VALUE_BYTES, VALUE_BYTES_LARGE = 500, 40_000
# Stands for a value that no producer sends, so that the check of the history reports it.
CORRUPT = Record(-1, -1, -1)
# The number of offsets by which the second reader rewinds.
REWIND_OFFSETS = 1000
# Enough groups that most nodes coordinate one.
GROUPS = ("one", "two", "three", "four")
COMMIT_SECONDS = 0.25
# A topic is created at this interval, and the oldest is deleted to keep this many.
TOPIC_SECONDS, TOPICS = 0.5, 4
# Clients detect an unresponsive node within seconds, so that outages measure the cluster and not the client.
CLIENT = {
    "socket.timeout.ms": 3000,
    "socket.connection.setup.timeout.ms": 1000,
    "reconnect.backoff.ms": 50,
    "reconnect.backoff.max.ms": 500,
    "topic.metadata.refresh.interval.ms": 2000,
}


class CommitLog(logging.Logger):
    """Counts the commits that got no response. The client retries them, which is visible only in its log."""

    def __init__(self, parent: logging.Logger) -> None:
        super().__init__("commits")
        self.parent = parent
        self.pending = 0

    def filter(self, record: logging.LogRecord) -> bool:
        line = record.getMessage()
        self.pending += ("Sent OffsetCommitRequest" in line) - ("Received OffsetCommitResponse" in line)
        return record.levelno > logging.DEBUG


class Traffic:
    def __init__(self, bootstrap: str, log: Path, in_flight: int) -> None:
        # The log shows why a producer abandoned one sequence of records and started another.
        self.logger = logging.getLogger("clients")
        self.logger.propagate = False
        self.logger.setLevel(logging.DEBUG)
        self.logger.addHandler(logging.FileHandler(log))
        self.logger.handlers[0].setFormatter(logging.Formatter("%(asctime)s %(message)s"))
        self.common: dict[str, Any] = CLIENT | {"bootstrap.servers": bootstrap, "logger": self.logger, "debug": "eos"}
        self.in_flight = in_flight
        self.history = History()
        self.sent_at: dict[Record, float] = {}
        # The times of each partition's acknowledgements.
        self.acknowledged_at: dict[int, list[float]] = defaultdict(list)
        # The send time of the newest record that each partition has acknowledged, or returned to the reader.
        self.last_acknowledged = dict.fromkeys(range(PARTITIONS), 0.0)
        self.last_read = dict.fromkeys(range(PARTITIONS), 0.0)
        self.last_committed = dict.fromkeys(GROUPS, 0.0)
        self.last_changed = 0.0
        # Errors that clients must never see.
        self.violations: list[str] = []
        self.producing, self.reading = True, True
        self.producers = [
            threading.Thread(target=self._produce, args=(number,), daemon=True) for number in range(PRODUCERS)
        ]
        self.readers = [threading.Thread(target=self._read, args=(name,), daemon=True) for name in ("steady", "again")]
        self.readers += [threading.Thread(target=self._commit, args=(name,), daemon=True) for name in GROUPS]
        self.readers.append(threading.Thread(target=self._administer, daemon=True))
        self.rewinds = 0

    def start(self) -> None:
        for thread in (*self.producers, *self.readers):
            thread.start()

    def missing(self, since: float) -> list[str]:
        """Returns the operations that have not succeeded for any request sent after `since`."""
        served: dict[str, dict[Any, float]] = {
            "records to": self.last_acknowledged,
            "records from": self.last_read,
            "commits of": self.last_committed,
            "changes of": {"topics": self.last_changed},
        }
        return [f"{what} {where}" for what, times in served.items() for where, at in times.items() if at <= since]

    def outage(self, begin: float, end: float) -> float:
        """Returns the longest interval in which some partition acknowledged nothing."""
        longest = 0.0
        for times in list(self.acknowledged_at.values()):
            within = [begin, *(at for at in times if begin < at < end), end]
            longest = max(longest, *(after - before for before, after in itertools.pairwise(within)))
        return longest

    def _produce(self, number: int) -> None:
        producer, identity = self._producer(), number
        sent, due = 0, time.monotonic()
        while self.producing:
            record = Record(identity, sent % PARTITIONS, sent // PARTITIONS)
            self.history.sent.add(record)
            self.sent_at[record] = time.monotonic()
            due = max(due + 1 / RECORDS_PER_SECOND, time.monotonic() - 1)
            try:
                producer.produce(TOPIC, partition=record.partition, value=value(record), on_delivery=self._delivered)
                sent += 1
                while (left := due - time.monotonic()) > 0:
                    producer.poll(left)
            except KafkaException as error:
                # The broker has lost the producer's state, which no fault may cause.
                self.violations.append(f"producer {identity} ends: {error}")
                producer, identity, sent = self._producer(), identity + PRODUCERS, 0
        try:
            if left := producer.flush(30):
                self.violations.append(f"producer {identity}: {left} records unacknowledged 30 s after the last fault")
        except KafkaException as error:
            self.violations.append(f"producer {identity} ends: {error}")

    def _producer(self) -> Producer:
        # Records must not time out: the producer would start a new sequence, which weakens the checks on earlier
        # records.
        more = {"message.timeout.ms": 300_000, "max.in.flight.requests.per.connection": self.in_flight}
        return Producer(self.common | {"acks": "all", "enable.idempotence": True, "linger.ms": 5} | more)

    def _delivered(self, error: KafkaError | None, message: Message) -> None:
        position, record = parsed(message)
        if error:
            self.violations.append(f"{record} was refused: {error}")
            return
        now = time.monotonic()
        self.history.acknowledged[record] = position
        self.acknowledged_at[record.partition].append(now)
        self.last_acknowledged[record.partition] = max(self.last_acknowledged[record.partition], self.sent_at[record])

    def rewind(self) -> None:
        """Makes the second reader reread the newest records."""
        self.rewinds += 1

    def _read(self, name: str) -> None:
        consumer = reader(self.common)
        run, rewinds = 0, 0
        assign(consumer, {})
        following: dict[int, int] = {}
        while self.reading:
            if name == "again" and rewinds < self.rewinds:
                run, rewinds = run + 1, self.rewinds
                following = {number: max(0, offset - REWIND_OFFSETS) for number, offset in following.items()}
                assign(consumer, following)
            for message in consumer.consume(500, 0.1):
                if error := message.error():
                    if error.code() == KafkaError._AUTO_OFFSET_RESET:
                        self.violations.append(f"reader {name} was at {following}: {error}")
                        run += 1
                        assign(consumer, following)
                    continue
                position, record = parsed(message)
                self.history.read[f"{name}, run {run}"].append((position, record))
                following[position.partition] = position.offset + 1
                if name == "steady":
                    sent = self.sent_at.get(record, 0.0)
                    self.last_read[position.partition] = max(self.last_read[position.partition], sent)
        consumer.close()

    def _commit(self, group: str) -> None:
        config = self.common | {"group.id": group, "enable.auto.commit": False}
        log = CommitLog(self.logger)
        consumer = Consumer(config | {"logger": log, "debug": "protocol"})
        # A consumer that only fetches offsets may still talk to a former coordinator.
        observer = Consumer(config)
        steps = self.history.commits[group]
        for offset in itertools.count(1):
            began, log.pending = time.monotonic(), 0
            try:
                consumer.commit(offsets=[TopicPartition(TOPIC, 0, offset)], asynchronous=False)
                consumer.poll(0)
                if log.pending > 0:
                    # The client retried. The first request may still be in flight and arrive after later commits.
                    self.logger.info("group %s, commit %s: sent again", group, offset)
                    steps.append((Commit.UNKNOWN, offset))
                steps.append((Commit.ACKNOWLEDGED, offset))
                self.last_committed[group] = began
            except KafkaException as error:
                self.logger.info("group %s, commit %s: %s", group, offset, error)
                steps.append((Commit.UNKNOWN, offset))
            for client in (consumer, observer):
                with suppress(KafkaException):
                    (fetched,) = client.committed([TopicPartition(TOPIC, 0)], timeout=1)
                    if not fetched.error:
                        steps.append((Commit.FETCHED, fetched.offset))
            if not self.reading:
                break
            # The client only emits its log lines during a poll.
            consumer.poll(0)
            observer.poll(0)
            time.sleep(COMMIT_SECONDS)
        consumer.close()
        observer.close()

    def _administer(self) -> None:
        admin = AdminClient(self.common)
        topics = self.history.topics
        for number in itertools.count():
            if not self.reading:
                break
            began, name = time.monotonic(), f"topic-{number}"
            try:
                admin.create_topics([NewTopic(name, 1, 3)], request_timeout=3)[name].result()
                topics[name] = True
                if number >= TOPICS and topics.pop(name := f"topic-{number - TOPICS}", False):
                    admin.delete_topics([name], request_timeout=3)[name].result()
                    topics[name] = False
                self.last_changed = began
            except KafkaException as error:
                self.logger.info(f"change of {name}, {time.monotonic() - began:.1f} s: {error}")
                # The change may still have been applied. Unlike Java's admin client, librdkafka looks for another
                # controller only every ten seconds, unless the application asks for metadata.
                with suppress(KafkaException):
                    found = admin.list_topics(timeout=1)
                    self.logger.info(f"node {found.orig_broker_id} names the controller {found.controller_id}")
            time.sleep(TOPIC_SECONDS)
        self.history.final_topics = set(admin.list_topics(timeout=10).topics)

    def finish(self) -> None:
        """Stops the producers, reads every partition to its end, and then stops the readers."""
        self.producing = False
        for thread in self.producers:
            thread.join()
        self.history.final = everything(self.common)
        self.reading = False
        for thread in self.readers:
            thread.join()


def value(record: Record) -> bytes:
    text = f"{record.producer} {record.partition} {record.number} "
    return text.encode().ljust(VALUE_BYTES if record.number % 10 else VALUE_BYTES_LARGE, b".")


def parsed(message: Message) -> tuple[Position, Record]:
    partition, offset = message.partition(), message.offset()
    record = CORRUPT
    with suppress(TypeError, ValueError):
        claimed = Record(*map(int, (message.value() or b"").split()[:3]))
        # The readers check no CRC, which is librdkafka's default.
        if message.value() == value(claimed):
            record = claimed
    # Rejected records and duplicates have no offset.
    return Position(record.partition if partition is None else partition, -1 if offset is None else offset), record


def reader(common: dict[str, Any]) -> Consumer:
    more = {"group.id": "readers", "enable.auto.commit": False, "auto.offset.reset": "error", "fetch.wait.max.ms": 100}
    # librdkafka can deadlock when it goes back to its bootstrap servers (docs/compatibility.md).
    return Consumer(common | more | {"metadata.recovery.strategy": "none"})


def assign(consumer: Consumer, following: dict[int, int]) -> None:
    consumer.assign([TopicPartition(TOPIC, number, following.get(number, 0)) for number in range(PARTITIONS)])


def everything(common: dict[str, Any]) -> dict[Position, Record]:
    """Returns all records below the high watermarks."""
    consumer = reader(common)
    ends = {
        number: consumer.get_watermark_offsets(TopicPartition(TOPIC, number), timeout=10)[1]
        for number in range(PARTITIONS)
    }
    assign(consumer, {})
    found: dict[Position, Record] = {}
    reached = dict.fromkeys(range(PARTITIONS), 0)
    deadline = time.monotonic() + 60
    while any(reached[number] < ends[number] for number in ends) and time.monotonic() < deadline:
        for message in consumer.consume(1000, 0.5):
            if not message.error():
                position, record = parsed(message)
                found[position] = record
                reached[position.partition] = position.offset + 1
    consumer.close()
    return found
