"""Producers and readers that run through all faults, and what they saw."""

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

from history import Commit, History, Place, Record

TOPIC, PARTITIONS = "faults", 3
PRODUCERS = 3
# Of each producer. The partitions take turns.
RECORDS_PER_SECOND = 30
# The bytes of most values, and of every tenth: segments are filled within seconds.
VALUE_BYTES, VALUE_BYTES_LARGE = 500, 40_000
# How far the second reader goes back.
REWIND_OFFSETS = 1000
# Enough that most nodes coordinate one.
GROUPS = ("one", "two", "three", "four")
COMMIT_SECONDS = 0.25
# One more topic each time; the oldest of so many is deleted.
TOPIC_SECONDS, TOPICS = 0.5, 4
# A client notices within seconds that a node is silent, so that an outage is the cluster's, not the client's.
CLIENT = {
    "socket.timeout.ms": 3000,
    "socket.connection.setup.timeout.ms": 1000,
    "reconnect.backoff.ms": 50,
    "reconnect.backoff.max.ms": 500,
    "topic.metadata.refresh.interval.ms": 2000,
}


class CommitLog(logging.Logger):
    """Counts the commits that a client sent and got no response to. It repeats them, and tells only its log."""

    def __init__(self, parent: logging.Logger) -> None:
        super().__init__("commits")
        self.parent = parent
        self.unanswered = 0

    def filter(self, record: logging.LogRecord) -> bool:
        line = record.getMessage()
        self.unanswered += ("Sent OffsetCommitRequest" in line) - ("Received OffsetCommitResponse" in line)
        return record.levelno > logging.DEBUG


class Traffic:
    def __init__(self, bootstrap: str, log: Path, in_flight: int) -> None:
        # The producers' log tells why one gave up a sequence of records and began another.
        self.logger = logging.getLogger("clients")
        self.logger.propagate = False
        self.logger.setLevel(logging.DEBUG)
        self.logger.addHandler(logging.FileHandler(log))
        self.logger.handlers[0].setFormatter(logging.Formatter("%(asctime)s %(message)s"))
        self.common: dict[str, Any] = CLIENT | {"bootstrap.servers": bootstrap, "logger": self.logger, "debug": "eos"}
        self.in_flight = in_flight
        self.history = History()
        self.sent_at: dict[Record, float] = {}
        # When each partition acknowledged something.
        self.acknowledged_at: dict[int, list[float]] = defaultdict(list)
        # When that was sent which each partition has acknowledged or given to the reader last.
        self.last_acknowledged = dict.fromkeys(range(PARTITIONS), 0.0)
        self.last_read = dict.fromkeys(range(PARTITIONS), 0.0)
        self.last_committed = dict.fromkeys(GROUPS, 0.0)
        self.last_changed = 0.0
        # What clients were told that they must never be told.
        self.wrong: list[str] = []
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
        """What has not yet served anything that was sent after that time."""
        served: dict[str, dict[Any, float]] = {
            "records to": self.last_acknowledged,
            "records from": self.last_read,
            "commits of": self.last_committed,
            "changes of": {"topics": self.last_changed},
        }
        return [f"{what} {where}" for what, times in served.items() for where, at in times.items() if at <= since]

    def outage(self, begin: float, end: float) -> float:
        """The longest time in which a partition acknowledged nothing."""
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
                # The broker has lost track of the producer, which no fault may cause.
                self.wrong.append(f"producer {identity} ends: {error}")
                producer, identity, sent = self._producer(), identity + PRODUCERS, 0
        try:
            if left := producer.flush(30):
                self.wrong.append(f"producer {identity}: {left} records without an answer 30 s after the last fault")
        except KafkaException as error:
            self.wrong.append(f"producer {identity} ends: {error}")

    def _producer(self) -> Producer:
        # No record is given up: a producer that gives up one starts anew, and what it sent before is checked less.
        more = {"message.timeout.ms": 300_000, "max.in.flight.requests.per.connection": self.in_flight}
        return Producer(self.common | {"acks": "all", "enable.idempotence": True, "linger.ms": 5} | more)

    def _delivered(self, error: KafkaError | None, message: Message) -> None:
        place, record = parsed(message)
        if error:
            self.wrong.append(f"{record} was refused: {error}")
            return
        now = time.monotonic()
        self.history.acknowledged[record] = place
        self.acknowledged_at[record.partition].append(now)
        self.last_acknowledged[record.partition] = max(self.last_acknowledged[record.partition], self.sent_at[record])

    def rewind(self) -> None:
        """The second reader reads the newest records again."""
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
                        self.wrong.append(f"reader {name} was at {following}: {error}")
                        run += 1
                        assign(consumer, following)
                    continue
                place, record = parsed(message)
                self.history.read[f"{name}, run {run}"].append((place, record))
                following[place.partition] = place.offset + 1
                if name == "steady":
                    sent = self.sent_at.get(record, 0.0)
                    self.last_read[place.partition] = max(self.last_read[place.partition], sent)
        consumer.close()

    def _commit(self, group: str) -> None:
        config = self.common | {"group.id": group, "enable.auto.commit": False}
        log = CommitLog(self.logger)
        consumer = Consumer(config | {"logger": log, "debug": "protocol"})
        # One that only asks may still know a coordinator that was replaced.
        witness = Consumer(config)
        steps = self.history.commits[group]
        for offset in itertools.count(1):
            began, log.unanswered = time.monotonic(), 0
            try:
                consumer.commit(offsets=[TopicPartition(TOPIC, 0, offset)], asynchronous=False)
                consumer.poll(0)
                if log.unanswered > 0:
                    # The client has sent it again. The first one may still be on its way, and arrive after others.
                    self.logger.info("group %s, commit %s: sent again", group, offset)
                    steps.append((Commit.UNANSWERED, offset))
                steps.append((Commit.ACKNOWLEDGED, offset))
                self.last_committed[group] = began
            except KafkaException as error:
                self.logger.info("group %s, commit %s: %s", group, offset, error)
                steps.append((Commit.UNANSWERED, offset))
            for asking in (consumer, witness):
                with suppress(KafkaException):
                    (answer,) = asking.committed([TopicPartition(TOPIC, 0)], timeout=1)
                    if not answer.error:
                        steps.append((Commit.ASKED, answer.offset))
            if not self.reading:
                break
            # Only this writes what the client logs.
            consumer.poll(0)
            witness.poll(0)
            time.sleep(COMMIT_SECONDS)
        consumer.close()
        witness.close()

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
            except KafkaException:
                # It can have happened all the same.
                pass
            time.sleep(TOPIC_SECONDS)
        self.history.final_topics = set(admin.list_topics(timeout=10).topics)

    def finish(self) -> None:
        """Ends the producers, reads every partition to its end, and then ends the readers."""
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


def parsed(message: Message) -> tuple[Place, Record]:
    partition, offset = message.partition(), message.offset()
    record = Record(*map(int, (message.value() or b"").split()[:3]))
    # A record that was refused has no offset, nor has one that the broker had already.
    return Place(record.partition if partition is None else partition, -1 if offset is None else offset), record


def reader(common: dict[str, Any]) -> Consumer:
    more = {"group.id": "readers", "enable.auto.commit": False, "auto.offset.reset": "error", "fetch.wait.max.ms": 100}
    # librdkafka can deadlock when it goes back to its bootstrap servers (docs/compatibility.md).
    return Consumer(common | more | {"metadata.recovery.strategy": "none"})


def assign(consumer: Consumer, following: dict[int, int]) -> None:
    consumer.assign([TopicPartition(TOPIC, number, following.get(number, 0)) for number in range(PARTITIONS)])


def everything(common: dict[str, Any]) -> dict[Place, Record]:
    """All records below the high watermarks."""
    consumer = reader(common)
    ends = {
        number: consumer.get_watermark_offsets(TopicPartition(TOPIC, number), timeout=10)[1]
        for number in range(PARTITIONS)
    }
    assign(consumer, {})
    found: dict[Place, Record] = {}
    reached = dict.fromkeys(range(PARTITIONS), 0)
    deadline = time.monotonic() + 60
    while any(reached[number] < ends[number] for number in ends) and time.monotonic() < deadline:
        for message in consumer.consume(1000, 0.5):
            if not message.error():
                place, record = parsed(message)
                found[place] = record
                reached[place.partition] = place.offset + 1
    consumer.close()
    return found
