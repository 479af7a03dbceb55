"""Runs one librdkafka transaction right after the other, until its standard input ends.

Each transaction writes its number to some partitions, and every third one is aborted. For each commit, a line has the
number and the count of its records. Any error that is fatal for librdkafka ends the program.
"""

import select
import sys
from collections.abc import Callable

from confluent_kafka import KafkaException, Producer

PARTITIONS = 3


def repeat(call: Callable[[float], None]) -> None:
    while True:
        try:
            return call(30)
        except KafkaException as error:
            if not error.args[0].retriable():
                raise


def main(bootstrap: str, topic: str) -> None:
    settings = {"transactional.id": topic, "transaction.timeout.ms": 300_000, "linger.ms": 0, "log_level": 0}
    producer = Producer(settings | {"bootstrap.servers": bootstrap})
    repeat(producer.init_transactions)
    number = 0
    while not select.select([sys.stdin], [], [], 0)[0]:
        number += 1
        count = 1 + number % 2
        producer.begin_transaction()
        for index in range(count):
            producer.produce(topic, str(number), partition=(number + index) % PARTITIONS)
        producer.flush()
        if number % 3 == 0:
            repeat(producer.abort_transaction)
        else:
            repeat(producer.commit_transaction)
            print(number, count, flush=True)


main(*sys.argv[1:])
