"""Checks of the admin tools. Errors are matched by exception class, because their messages vary between brokers."""

import json
import re


def topics(kafka):
    topic = kafka.name("topics")
    create = ("kafka-topics", "--create", "--topic", topic, "--partitions", 3)
    describe = ("kafka-topics", "--describe", "--topic", topic)
    kafka(*create, "--config", "retention.ms=100000").expect_output(rf"^Created topic {topic}\.$")
    kafka(*create).expect_output(r"TopicExistsException", code=1)
    kafka(*create, "--if-not-exists").expect_output()
    output = kafka(*describe).expect_output(
        r"PartitionCount: 3\tReplicationFactor: \d+\tConfigs: .*\bretention\.ms=100000\b"
    )
    output.expect_output(
        *(rf"^\tTopic: {topic}\tPartition: {p}\tLeader: (\d+)\tReplicas: (\1[\d,]*)\tIsr: \2\t" for p in range(3))
    )
    kafka("kafka-topics", "--alter", "--topic", topic, "--partitions", 4).expect_output()
    kafka("kafka-topics", "--alter", "--topic", topic, "--partitions", 2).expect_output(
        r"InvalidPartitionsException", code=1
    )
    kafka(*describe).expect_output(r"PartitionCount: 4\t", r"Partition: 3\t")
    kafka("kafka-topics", "--list").expect_output(rf"^{topic}$")
    kafka("kafka-topics", "--describe", "--under-replicated-partitions").lines([])
    kafka("kafka-topics", "--delete", "--topic", topic).expect_output()
    kafka(*describe).expect_output(rf"Topic '{topic}' does not exist as expected", code=1)
    kafka("kafka-topics", "--create", "--topic", "not a name").expect_output(r"InvalidTopicException", code=1)


def configs(kafka):
    topic = kafka.topic()
    alter, describe = ("kafka-configs", "--alter", "--topic", topic), ("kafka-configs", "--describe", "--topic", topic)
    kafka(*alter, "--add-config", "max.message.bytes=20000,retention.ms=5000").expect_output(
        rf"^Completed updating config for topic {topic}\.$"
    )
    kafka(*describe).expect_output(
        rf"^Dynamic configs for topic {topic} are:$",
        r"^  max\.message\.bytes=20000 sensitive=false "
        r"synonyms=\{DYNAMIC_TOPIC_CONFIG:max\.message\.bytes=20000, DEFAULT_CONFIG:",
        r"^  retention\.ms=5000 sensitive=false synonyms=\{DYNAMIC_TOPIC_CONFIG:retention\.ms=5000",
    )
    kafka(*alter, "--delete-config", "max.message.bytes").expect_output()
    kafka(*describe).expect_no_output(r"max\.message\.bytes").expect_output(r"retention\.ms=5000")
    kafka(*describe, "--all").expect_output(r"^  max\.message\.bytes=1048588 ", r"^  cleanup\.policy=delete ")
    kafka(*alter, "--add-config", "nope=1").expect_output(r"InvalidConfigurationException", code=1)
    kafka(*alter, "--add-config", "retention.ms=much").expect_output(r"InvalidConfigurationException", code=1)
    broker = kafka.broker_id()
    kafka("kafka-configs", "--describe", "--broker", broker, "--all").expect_output(
        rf"^All configs for broker {broker} are:$"
    )


def quotas(kafka):
    client = kafka.name("client")
    add = ("--alter", "--add-config", "producer_byte_rate=100000000,consumer_byte_rate=200000000")
    kafka("kafka-configs", *add, "--client", client).expect_output(
        rf"^Completed updating config for client {client}\.$"
    )
    describe = ("kafka-configs", "--describe", "--client", client)
    output = kafka(*describe).expect_output(rf"^Quota configs for client-id '{client}' are ")
    output.expect_output(r"\bproducer_byte_rate=1\.0E8\b", r"\bconsumer_byte_rate=2\.0E8\b")
    kafka("kafka-configs", "--alter", "--delete-config", "producer_byte_rate", "--client", client).expect_output()
    kafka(*describe).expect_output(r"consumer_byte_rate=2\.0E8").expect_no_output("producer_byte_rate")
    kafka("kafka-configs", "--alter", "--delete-config", "consumer_byte_rate", "--client", client).expect_output()
    kafka(*describe).expect_no_output("byte_rate")
    kafka("kafka-configs", *add, "--client-defaults").expect_output(
        r"^Completed updating default config for clients in the cluster\.$"
    )
    kafka("kafka-configs", "--describe", "--client-defaults").expect_output(
        r"^Quota configs for the default client-id are "
    )
    both = "producer_byte_rate,consumer_byte_rate"
    kafka("kafka-configs", "--alter", "--delete-config", both, "--client-defaults").expect_output()


def get_offsets(kafka):
    topic = kafka.filled(partitions=2)
    kafka("kafka-get-offsets", "--topic", topic).lines([f"{topic}:0:100", f"{topic}:1:0"])
    kafka("kafka-get-offsets", "--topic", topic, "--time", "earliest").lines([f"{topic}:0:0", f"{topic}:1:0"])
    kafka("kafka-get-offsets", "--topic", topic, "--time", "1000").lines([f"{topic}:0:0"])
    kafka("kafka-get-offsets", "--topic-partitions", f"{topic}:0-1").lines([f"{topic}:0:100"])


def delete_records(kafka):
    topic = kafka.filled()

    def delete(offset):
        entry = {"topic": topic, "partition": 0, "offset": offset}
        return kafka("kafka-delete-records", "--offset-json-file", kafka.file({"version": 1, "partitions": [entry]}))

    delete(40).expect_output(rf"^partition: {topic}-0\tlow_watermark: 40$")
    kafka("kafka-get-offsets", "--topic", topic, "--time", "earliest").lines([f"{topic}:0:40"])
    delete(1000).expect_output(rf"^partition: {topic}-0\terror: .*OffsetOutOfRangeException")
    delete(-1).expect_output(rf"^partition: {topic}-0\tlow_watermark: 100$")
    compacted = ("--add-config", "cleanup.policy=compact")
    kafka("kafka-configs", "--alter", "--topic", topic, *compacted).expect_output(
        r"^Completed updating config for topic "
    )
    delete(-1).expect_output(rf"^partition: {topic}-0\terror: .*PolicyViolationException")


def log_dirs(kafka):
    topic = kafka.filled()
    output = kafka("kafka-log-dirs", "--describe", "--topic-list", topic).expect_output(
        "^Received log directory information from brokers "
    )
    response = json.loads(output.out.splitlines()[-1])
    found = [p for b in response["brokers"] for d in b["logDirs"] for p in d["partitions"]]
    smallest = min((entry.pop("size") for entry in found), default=0)
    replica = {"partition": f"{topic}-0", "offsetLag": 0, "isFuture": False}
    if smallest < 100 or any(entry != replica for entry in found):
        output.fail("does not have the partition, its size and no lag")


def acls(kafka):
    refused = r"SecurityDisabledException"
    add = ("--add", "--allow-principal", "User:alice", "--operation", "Read", "--topic", "t")
    for arguments in (("--list",), add, ("--remove", "--force", *add[1:])):
        output = kafka("kafka-acls", *arguments)
        output.expect_output(refused, code=output.code)


def features(kafka):
    kafka("kafka-features", "describe").expect_output(
        r"^Feature: metadata\.version\s+SupportedMinVersion: \S+\s+SupportedMaxVersion: \S+\s+FinalizedVersionLevel: \S+",
    )
    output = kafka("kafka-features", "upgrade", "--feature", "no.such.feature=1")
    output.expect_output(r"no\.such\.feature", code=1)


def leader_election(kafka):
    topic = kafka.topic()
    one = ("--election-type", "preferred", "--topic", topic, "--partition", 0)
    kafka("kafka-leader-election", *one).expect_output(rf"^Valid replica already elected for partitions {topic}-0$")
    kafka("kafka-leader-election", "--election-type", "preferred", "--all-topic-partitions").expect_output()
    missing = ("--election-type", "preferred", "--topic", kafka.name("missing"), "--partition", 0)
    kafka("kafka-leader-election", *missing).expect_output(r"UnknownTopicOrPartitionException", code=1)


def reassign_partitions(kafka):
    topic, broker = kafka.topic(), kafka.broker_id()

    def plan(replica):
        entry = {"topic": topic, "partition": 0, "replicas": [replica]}
        return kafka.file({"version": 1, "partitions": [entry]})

    kafka("kafka-reassign-partitions", "--list").expect_output(r"^No partition reassignments found\.$")
    here = ("--reassignment-json-file", plan(broker))
    kafka("kafka-reassign-partitions", *here, "--execute").expect_output(
        rf"^Successfully started partition reassignment for {topic}-0$"
    )
    kafka("kafka-reassign-partitions", *here, "--verify").expect_output(
        rf"^Reassignment of partition {topic}-0 is completed\.$"
    )
    throttled = ("--execute", "--throttle", 1_000_000)
    kafka("kafka-reassign-partitions", *here, *throttled).expect_output(
        r"^The inter-broker throttle limit was set to 1000000 B/s$"
    )
    kafka("kafka-reassign-partitions", *here, "--verify").expect_output(
        r"^Clearing broker-level throttles on broker", rf"^Clearing topic-level throttles on topic {topic}$"
    )
    elsewhere = ("--reassignment-json-file", plan(broker + 77))
    kafka("kafka-reassign-partitions", *elsewhere, "--execute").expect_output(
        rf"Unknown broker id {broker + 77}", code=1
    )


def move_and_elect(kafka):
    """Needs the brokers 1, 2 and 3."""
    topic = kafka.filled()

    def move(*replicas):
        plan = kafka.file({"version": 1, "partitions": [{"topic": topic, "partition": 0, "replicas": replicas}]})
        reassign = ("kafka-reassign-partitions", "--reassignment-json-file", plan)
        kafka(*reassign, "--execute").expect_output(r"^Successfully started")
        if not any("is completed" in kafka(*reassign, "--verify").out for _ in range(30)):
            kafka(*reassign, "--verify").expect_output("is completed")

    describe = ("kafka-topics", "--describe", "--topic", topic)
    move(3)
    move(2, 3)
    kafka(*describe).expect_output(r"\tLeader: 3\tReplicas: 2,3\tIsr: (2,3|3,2)\t")
    kafka("kafka-leader-election", "--election-type", "preferred", "--topic", topic, "--partition", 0).expect_output(
        rf"^Successfully completed leader election \(PREFERRED\) for partitions {topic}-0$"
    )
    kafka(*describe).expect_output(r"\tLeader: 2\t")
    kafka("kafka-get-offsets", "--topic", topic).lines([f"{topic}:0:100"])
    kafka("kafka-metadata-quorum", "describe", "--replication").expect_output(
        *(rf"^{node}\s.*\s(Leader|Follower)\s*$" for node in (1, 2, 3))
    )


def metadata_quorum(kafka):
    output = kafka("kafka-metadata-quorum", "describe", "--status")
    output.expect_output(
        r"^ClusterId:\s+\S{22}$", r"^LeaderId:\s+\d+$", r"^LeaderEpoch:\s+\d+$", r"^HighWatermark:\s+\d+$"
    )
    output.expect_output(r"^MaxFollowerLag:\s+0$", r"^CurrentVoters:\s+\[", r"^CurrentObservers:\s+\[\]$")
    kafka("kafka-metadata-quorum", "describe", "--replication").expect_output(
        r"^\d+\s+\S+\s+\d+\s+0\s+-?\d+\s+-?\d+\s+Leader\s*$"
    )


def cluster(kafka):
    kafka("kafka-cluster", "cluster-id").expect_output(r"^Cluster ID: \S{22}$")
    host, port = kafka.bootstrap.rsplit(":", 1)
    kafka("kafka-cluster", "list-endpoints").expect_output(
        r"^ID\s+HOST\s+PORT\s+RACK\s+STATE\s+ENDPOINT_TYPE\s*$",
        rf"^\d+\s+{re.escape(host)}\s+{port}\s+\S+\s+unfenced\s+broker\s*$",
    )


def broker_api_versions(kafka):
    output = kafka("kafka-broker-api-versions")
    output.expect_output(rf"^{re.escape(kafka.bootstrap)} \(id: \d+ rack: \S+ isFenced: false\) -> \($")
    output.expect_output(r"^\tProduce\(0\): 0 to 13 \[usable: 13\],$", r"^\tJoinGroup\(11\): 0 to 9 \[usable: 9\],$")


def transactions(kafka):
    topic = kafka.topic()
    kafka("kafka-transactions", "list").expect_output(r"^TransactionalId\tCoordinator\tProducerId\tTransactionState\t$")
    producers = kafka("kafka-transactions", "describe-producers", "--topic", topic, "--partition", 0)
    producers.expect_output(r"^ProducerId\tProducerEpoch\tLatestCoordinatorEpoch\t")
    if len(producers.out.splitlines()) != 1:
        producers.fail("lists a producer of a new topic")
    kafka("kafka-transactions", "describe", "--transactional-id", kafka.name("none")).expect_output(
        r"the ID could not be found", code=1
    )
    kafka("kafka-transactions", "find-hanging", "--broker-id", kafka.broker_id()).expect_output(
        r"^Topic\tPartition\tProducerId\t"
    )
