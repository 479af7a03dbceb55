"""The aiokafka driver. See ../contract/README.md."""

import asyncio
import sys
from functools import partial

import aiokafka
from aiokafka import AIOKafkaConsumer, AIOKafkaProducer, ConsumerRebalanceListener, TopicPartition
from aiokafka.abc import AbstractTokenProvider
from aiokafka.coordinator.assignors.range import RangePartitionAssignor
from aiokafka.coordinator.assignors.roundrobin import RoundRobinPartitionAssignor

from contract import SECURITY, Assignment, data, python_security, serve, text

ASSIGNORS = {"range": RangePartitionAssignor, "roundrobin": RoundRobinPartitionAssignor}

# Heartbeats are only sent while the event loop runs, which is enough because `serve` polls a member continuously.
run = asyncio.new_event_loop().run_until_complete


class Token(AbstractTokenProvider):
    async def token(self):
        return SECURITY["token"]


new_consumer = partial(AIOKafkaConsumer, **python_security(Token()))
new_producer = partial(AIOKafkaProducer, **python_security(Token()))


class Client:
    def __init__(self, bootstrap):
        self.bootstrap = bootstrap

    def version(self):
        return {"version": aiokafka.__version__}

    def produce(self, **request):
        run(self._produce(**request))

    async def _produce(self, topic, codec, idempotent, records):
        producer = new_producer(
            bootstrap_servers=self.bootstrap,
            acks="all",
            compression_type=None if codec == "none" else codec,
            enable_idempotence=idempotent,
            linger_ms=20,
        )
        await producer.start()
        sent = [
            await producer.send(
                topic,
                partition=record["partition"],
                key=data(record["key"]),
                value=data(record["value"]),
                headers=[(name, data(value)) for name, value in record["headers"]],
                timestamp_ms=record.get("timestamp"),
            )
            for record in records
        ]
        await asyncio.wait_for(asyncio.gather(*sent), 30)
        await producer.stop()

    async def _reader(self, topic_partition):
        consumer = new_consumer(bootstrap_servers=self.bootstrap, enable_auto_commit=False)
        await consumer.start()
        consumer.assign([topic_partition])
        return consumer

    def fetch(self, **request):
        return run(self._fetch(**request))

    async def _fetch(self, topic, partition, reads):
        topic_partition = TopicPartition(topic, partition)
        consumer = await self._reader(topic_partition)
        lists = []
        for offset, count in reads:
            consumer.seek(topic_partition, offset)
            records = []
            while len(records) < count:
                message = await asyncio.wait_for(consumer.getone(), 10)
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
        await consumer.stop()
        return {"reads": lists}

    def times(self, **request):
        return run(self._times(**request))

    async def _times(self, topic, partition, timestamps):
        topic_partition = TopicPartition(topic, partition)
        consumer = await self._reader(topic_partition)
        offsets = [
            (await consumer.offsets_for_times({topic_partition: timestamp}))[topic_partition].offset
            for timestamp in timestamps
        ]
        await consumer.stop()
        return {"offsets": offsets}

    def topics(self):
        return run(self._topics())

    async def _topics(self):
        consumer = new_consumer(bootstrap_servers=self.bootstrap)
        await consumer.start()
        names = sorted(await consumer.topics())
        await consumer.stop()
        return {"topics": names}

    def match(self, **request):
        return run(self._match(**request))

    async def _match(self, group, pattern, count):
        consumer = new_consumer(
            bootstrap_servers=self.bootstrap,
            group_id=group,
            auto_offset_reset="earliest",
            enable_auto_commit=False,
        )
        consumer.subscribe(pattern=pattern)
        await consumer.start()
        messages = [await asyncio.wait_for(consumer.getone(), 20) for _ in range(count)]
        await consumer.stop()
        return {"records": [(message.topic, text(message.value)) for message in messages]}

    def transact(self, **request):
        run(self._transact(**request))

    async def _transact(self, topic, transactional_id, value):
        producer = new_producer(bootstrap_servers=self.bootstrap, transactional_id=transactional_id)
        await producer.start()
        async with producer.transaction():
            await producer.send_and_wait(topic, data(value))
        await producer.stop()

    def join(self, **request):
        return Member(self.bootstrap, **request)


class Member(ConsumerRebalanceListener):
    def __init__(self, bootstrap, group, topic, assignor, instance, session_ms):
        self.topic = topic
        self.assignment = Assignment()
        run(self._start(bootstrap, group, assignor, instance, session_ms))

    async def _start(self, bootstrap, group, assignor, instance, session_ms):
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
        self.consumer.subscribe([self.topic], listener=self)
        await self.consumer.start()

    def on_partitions_assigned(self, assigned):
        self.assignment.gain(p.partition for p in assigned)

    def on_partitions_revoked(self, revoked):
        self.assignment.lose([p.partition for p in revoked])

    def poll(self):
        polled = run(self.consumer.getmany(timeout_ms=50))
        self.assignment.deliver([(m.partition, m.offset, text(m.value)) for batch in polled.values() for m in batch])

    def commit(self, offsets):
        offsets = self.assignment.positions.items() if offsets is None else offsets
        commits = {TopicPartition(self.topic, partition): offset for partition, offset in offsets}
        if commits:
            run(self.consumer.commit(commits))

    def leave(self):
        self.assignment.lose(list(self.assignment.owned))
        run(self.consumer.stop())


serve(Client(sys.argv[1]))
