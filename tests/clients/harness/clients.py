"""The clients, the commands that start their drivers, and the features that each lacks."""

import os
from dataclasses import dataclass, field
from pathlib import Path

HERE = Path(__file__).resolve().parent.parent


@dataclass(frozen=True)
class Client:
    name: str
    command: list
    assignor: str = "range"
    environment: dict = field(default_factory=dict)
    commits_itself: bool = False
    # The maximum delay of the driver's assignment events. The kcat driver reads them from a pipe.
    late_microseconds: int = 0
    # Maps each unsupported case to the reason. The table shows these as "n/a".
    absent: dict = field(default_factory=dict)


def all_clients(tools):
    python = {"PYTHONPATH": str(HERE / "contract"), "PYTHONUNBUFFERED": "1"}
    interpreter = str(tools / "python/bin/python")
    jvm = ["java", "-Xmx256m", "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1", "-Dlog4j2.level=ERROR"]
    jvm += ["-Xshare:auto", f"-XX:SharedArchiveFile={tools}/java/driver.jsa"]
    # By default the JVM prints its warnings to standard output, which carries the driver's messages.
    jvm += ["-Xlog:disable", "-Xlog:all=warning:stderr"]
    classes = os.pathsep.join([f"{tools.parent}/kafka/libs/*", f"{tools}/java/driver.jar"])
    return [
        Client(
            "kcat",
            [interpreter, str(HERE / "kcat/driver.py")],
            environment=python,
            commits_itself=True,
            late_microseconds=3_000_000,
            absent={
                "timestamps": "it has no option for a record's timestamp",
                "rewind": "it commits only the offsets of the records that it has printed",
            },
        ),
        Client("confluent-kafka", [interpreter, str(HERE / "confluent-kafka/driver.py")], environment=python),
        Client("kafka-python", [interpreter, str(HERE / "kafka-python/driver.py")], environment=python),
        Client(
            "aiokafka",
            [interpreter, str(HERE / "aiokafka/driver.py")],
            environment=python,
            absent={"cooperative": "it has no cooperative assignor"},
        ),
        Client(
            "kafkajs",
            ["node", str(HERE / "kafkajs/driver.js")],
            assignor="RoundRobinAssigner",
            environment={"NODE_PATH": str(tools / "kafkajs/node_modules"), "KAFKAJS_NO_PARTITIONER_WARNING": "1"},
            absent={
                "static": "it has no `group.instance.id`",
                "cooperative": "it has no cooperative assignor",
            },
        ),
        Client("franz-go", [str(tools / "go/franz-go")]),
        Client(
            "sarama",
            [str(tools / "go/sarama")],
            absent={"pattern": "its consumer groups cannot subscribe to a pattern"},
        ),
        Client("java", [*jvm, "-cp", classes, "Driver"]),
    ]


# Pairs of clients that share a group, with an assignor that has the same name in both.
PAIRS = (
    ("confluent-kafka", "java", "range"),
    ("kafka-python", "franz-go", "range"),
    ("aiokafka", "sarama", "roundrobin"),
    ("kcat", "kafka-python", "roundrobin"),
    ("java", "franz-go", "cooperative-sticky"),
    ("confluent-kafka", "sarama", "cooperative-sticky"),
)
NO_PAIR = {"kafkajs": "no other client has an assignor with the name of its only one, `RoundRobinAssigner`"}
