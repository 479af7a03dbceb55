"""The kafka-python driver. See ../contract/README.md."""

import sys
from functools import partial

import kafka
from kafka import ConsumerRebalanceListener, KafkaConsumer, KafkaProducer, OffsetAndMetadata, TopicPartition
from kafka.coordinator.assignors.cooperative_sticky import CooperativeStickyAssignor
from kafka.coordinator.assignors.range import RangePartitionAssignor
from kafka.coordinator.assignors.roundrobin import RoundRobinPartitionAssignor
from kafka.net.sasl.oauth import AbstractTokenProvider

from contract import SECURITY, Assignment, data, python_security, serve, text

ASSIGNORS = {
    "range": RangePartitionAssignor,
    "roundrobin": RoundRobinPartitionAssignor,
    "cooperative-sticky": CooperativeStickyAssignor,
}


class Token(AbstractTokenProvider):
    def token(self):
        return SECURITY["token"]


new_consumer = partial(KafkaConsumer, **python_security(Token()))
new_producer = partial(KafkaProducer, **python_security(Token()))


class Client:
    def __init__(self, bootstrap):
        self.bootstrap = bootstrap

    def version(self):
        return {"version": kafka.__version__}

    def produce(self, topic, codec, idempotent, records):
        producer = new_producer(
            bootstrap_servers=self.bootstrap,
            acks="all",
            compression_type=None if codec == "none" else codec,
            enable_idempotence=idempotent,
            linger_ms=20,
        )
        sent = [
            producer.send(
                topic,
                partition=record["partition"],
                key=data(record["key"]),
                value=data(record["value"]),
                headers=[(name, data(value)) for name, value in record["headers"]],
                timestamp_ms=record.get("timestamp"),
            )
            for record in records
        ]
        producer.flush(30)
        for future in sent:
            future.get(1)
        producer.close()

    def _reader(self):
        return new_consumer(bootstrap_servers=self.bootstrap, enable_auto_commit=False, consumer_timeout_ms=10_000)

    def fetch(self, topic, partition, reads):
        consumer = self._reader()
        topic_partition = TopicPartition(topic, partition)
        consumer.assign([topic_partition])
        lists = []
        for offset, count in reads:
            consumer.seek(topic_partition, offset)
            records = []
            while len(records) < count:
                message = next(consumer)
                records.append(
                    {
                        "partition": message.partition,
                        "offset": message.offset,
                        "key": text(message.key),
                        "value": text(message.value),
                        "headers": [(name, text(value)) for name, value in message.headers],
                        "timestamp": message.timestamp,
                    }
                )
            lists.append(records)
        consumer.close()
        return {"reads": lists}

    def times(self, topic, partition, timestamps):
        consumer = self._reader()
        topic_partition = TopicPartition(topic, partition)
        offsets = [
            consumer.offsets_for_times({topic_partition: timestamp})[topic_partition].offset for timestamp in timestamps
        ]
        consumer.close()
        return {"offsets": offsets}

    def topics(self):
        consumer = self._reader()
        names = sorted(consumer.topics())
        consumer.close()
        return {"topics": names}

    def match(self, group, pattern, count):
        consumer = new_consumer(
            bootstrap_servers=self.bootstrap,
            group_id=group,
            auto_offset_reset="earliest",
            enable_auto_commit=False,
            consumer_timeout_ms=20_000,
        )
        consumer.subscribe(pattern=pattern)
        messages = [next(consumer) for _ in range(count)]
        consumer.close()
        return {"records": [(message.topic, text(message.value)) for message in messages]}

    def transact(self, topic, transactional_id, value):
        producer = new_producer(bootstrap_servers=self.bootstrap, transactional_id=transactional_id)
        producer.init_transactions()
        producer.begin_transaction()
        producer.send(topic, data(value))
        producer.commit_transaction()
        producer.close()

    def join(self, **request):
        return Member(self.bootstrap, **request)


class Member(ConsumerRebalanceListener):
    def __init__(self, bootstrap, group, topic, assignor, instance, session_ms):
        self.topic = topic
        self.assignment = Assignment()
        self.consumer = new_consumer(
            bootstrap_servers=bootstrap,
            group_id=group,
            group_instance_id=instance,
            partition_assignment_strategy=[ASSIGNORS[assignor]],
            session_timeout_ms=session_ms,
            heartbeat_interval_ms=300,
            auto_offset_reset="earliest",
            enable_auto_commit=False,
            fetch_max_wait_ms=100,
            metadata_max_age_ms=1000,
        )
        self.consumer.subscribe([topic], listener=self)

    def _generation(self):
        return self.consumer.group_metadata().generation_id

    def on_partitions_assigned(self, assigned):
        self.assignment.gain((p.partition for p in assigned), self._generation())

    def on_partitions_revoked(self, revoked):
        self.assignment.lose([p.partition for p in revoked], self._generation())

    def poll(self):
        # Use a long timeout: in 3.0.12, a join that outlasts the poll sometimes never completes.
        polled = self.consumer.poll(timeout_ms=1000)
        self.assignment.deliver([(m.partition, m.offset, text(m.value)) for batch in polled.values() for m in batch])

    def commit(self, offsets):
        offsets = self.assignment.positions.items() if offsets is None else offsets
        self.consumer.commit(
            {TopicPartition(self.topic, partition): OffsetAndMetadata(offset, "", -1) for partition, offset in offsets}
        )

    def leave(self):
        self.assignment.lose(list(self.assignment.owned))
        self.consumer.close(autocommit=False)


serve(Client(sys.argv[1]))
