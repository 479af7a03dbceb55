"""The clients that move: a transactional producer, and a Streams application that processes exactly once."""

import subprocess
import threading
import time
from pathlib import Path

from clusters import SECONDS, java
from confluent_kafka import KafkaException, Producer
from harness.driver import expect
from harness.secured import properties

TRANSACTION_RECORDS = 100
TRANSACTION_SECONDS = 0.5


class Load:
    """Writes the numbers from 0 to `orders`, each in one committed transaction. Every fifth one is aborted."""

    def __init__(self, files):
        self.files, self.count, self.commit_times = files, 0, []
        self.thread, self.is_over, self.error = None, threading.Event(), None

    def start(self, bootstrap):
        self.is_over.clear()
        self.thread = threading.Thread(target=self.write, args=[bootstrap], daemon=True)
        self.thread.start()

    def stop(self):
        self.is_over.set()
        self.thread.join(SECONDS)
        expect(not self.thread.is_alive(), "the producer does not stop")
        self.check()

    def check(self):
        expect(self.error is None, f"the producer has failed: {self.error}")

    def write(self, bootstrap):
        settings = {"bootstrap.servers": bootstrap, "transactional.id": "shop", "log_level": 2}
        producer, turn = Producer(self.files.librdkafka("shop") | settings), 0
        try:
            retried(producer.init_transactions)
            while not self.is_over.is_set():
                turn += 1
                self.transact(producer, commits=turn % 5 != 0)
                self.is_over.wait(TRANSACTION_SECONDS)
        except KafkaException as error:
            self.error = error

    def transact(self, producer, commits):
        producer.begin_transaction()
        try:
            # An aborted transaction has the numbers of the next one, so it would show up as duplicates.
            for number in range(self.count, self.count + TRANSACTION_RECORDS):
                producer.produce("orders", key=str(number), value=str(number))
            if commits:
                retried(producer.commit_transaction)
                self.count += TRANSACTION_RECORDS
                self.commit_times.append(time.monotonic())
                return
            producer.flush(SECONDS)
        except KafkaException as error:
            if not error.args[0].txn_requires_abort():
                raise
        retried(producer.abort_transaction)


def retried(call):
    deadline = time.monotonic() + SECONDS
    while True:
        try:
            return call()
        except KafkaException as error:
            if not error.args[0].retriable() or time.monotonic() > deadline:
                raise


class Application:
    """Runs Totals.java."""

    def __init__(self, tools, files):
        self.files, self.java, self.process = files, java(tools, files), None
        compiler = ["javac", "-J-XX:TieredStopAtLevel=1", "-proc:none", "-cp", self.java[-1], "-d", files.directory]
        subprocess.run([*compiler, Path(__file__).with_name("Totals.java")], check=True)

    def start(self, bootstrap, state="state"):
        settings = {
            "bootstrap.servers": bootstrap,
            "application.id": "counter",
            "processing.guarantee": "exactly_once_v2",
            "state.dir": self.files[state],
            # Without a cache, every input has an output.
            "statestore.cache.max.bytes": 0,
            "commit.interval.ms": 1_000,
            # Kafka refuses a batch that overtakes the check of its transaction, which would only cause retries.
            "producer.max.in.flight.requests.per.connection": 1,
            "producer.transaction.timeout.ms": 60_000,
            # The source trims and compacts the application's own topics while they are copied.
            "repartition.purge.interval.ms": 2_000,
            "topic.segment.ms": 5_000,
            "topic.min.cleanable.dirty.ratio": 0.01,
        }
        config = self.files.write("application.properties", properties(self.files.java("counter") | settings))
        with open(self.files["application.log"], "ab") as log:
            self.process = subprocess.Popen([*self.java, "Totals", config], stdout=log, stderr=log)

    def check(self):
        expect(self.process.poll() is None, "the application has exited")

    def stop(self):
        self.check()
        self.process.terminate()
        self.process.wait(SECONDS)

    def kill(self):
        if self.process:
            self.process.kill()
            self.process.wait()
