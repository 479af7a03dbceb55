"""Measures how long a producer gets no acknowledgements when one of three nodes fails.

The producer is librdkafka with acks=all. It sends a record every 5 ms, without waiting, to a partition with three
replicas and min.insync.replicas=2. The outage is the longest gap between two acknowledgements after the fault.
The next trial starts when all replicas are in sync and the preferred leaders are restored.
"""

import argparse
import itertools
import json
import math
import os
import signal
import subprocess
import sys
import tempfile
import time
from pathlib import Path

from confluent_kafka import ElectionType, KafkaException, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, NewTopic

NODES = (1, 2, 3)
TOPIC = "outage"
PERIOD_S = 0.005
# One second of acknowledgements, awaited before the fault and after recovery.
STEADY = 200
REQUEST_TIMEOUT_S = 5
WAIT_TIMEOUT_S = 180

# The signal, whether the victim is the controller, and whether it leads the producer's partition.
CASES = {
    "leader-killed": (signal.SIGKILL, False, True),
    "leader-stopped": (signal.SIGSTOP, False, True),
    "leader-ended": (signal.SIGTERM, False, True),
    "controller-killed": (signal.SIGKILL, True, False),
    "controller-and-leader-killed": (signal.SIGKILL, True, True),
}


class Cluster:
    """Three nodes, and a topic with one partition led by each."""

    def __init__(self, kind, home):
        subprocess.run(["bench/nodes", kind, home], check=True)
        self.home = home
        self.addresses = {node: (home / str(node) / "address").read_text().strip() for node in NODES}
        self.bootstrap = ",".join(self.addresses.values())
        self.admin = AdminClient(
            {
                "bootstrap.servers": self.bootstrap,
                "reconnect.backoff.max.ms": 500,
                "socket.timeout.ms": REQUEST_TIMEOUT_S * 1000,
                "log_level": 0,
            }
        )
        self.processes = {}

    def begin(self):
        for node in NODES:
            self.start(node)
        replicas = [[1, 2, 3], [2, 3, 1], [3, 1, 2]]
        topic = NewTopic(TOPIC, num_partitions=3, replica_assignment=replicas, config={"min.insync.replicas": "2"})
        wait_for(
            "a topic with three replicas",
            lambda: succeeds(self.admin.create_topics([topic])[TOPIC]),
        )
        self.wait_until_healthy()

    def start(self, node):
        self.processes[node] = subprocess.Popen([self.home / str(node) / "run"])

    def end(self):
        for process in self.processes.values():
            process.kill()
            process.wait()

    def query(self, node, *command):
        """Runs a riverrun command against one node and returns its JSON output, or None if it fails."""
        command = [os.environ["RIVERRUN"], *command, "--bootstrap", self.addresses[node], "--output", "json"]
        try:
            result = subprocess.run(command, check=False, capture_output=True, timeout=REQUEST_TIMEOUT_S)
        except subprocess.TimeoutExpired:
            return None
        return json.loads(result.stdout) if result.returncode == 0 else None

    def controller(self):
        return self.query(1, "cluster", "quorum")["controller"]

    def is_gone(self, node):
        """Returns whether the node's process has exited or is stopped."""
        process = self.processes[node]
        return (
            process.poll() is not None or Path(f"/proc/{process.pid}/stat").read_text().rsplit(")")[1].split()[0] == "T"
        )

    def repair(self, node):
        if self.processes[node].poll() is None:
            self.processes[node].send_signal(signal.SIGCONT)
        else:
            self.start(node)
        self.wait_until_healthy()

    def wait_until_healthy(self):
        wait_for("all replicas in sync, with preferred leaders", self._is_healthy)

    def _is_healthy(self):
        ended = [node for node, process in self.processes.items() if process.poll() is not None]
        if ended:
            raise SystemExit(f"outage: nodes {ended} exited unexpectedly: see {self.home}")
        # Query every node, because one that was stopped may still have stale metadata.
        for node in NODES:
            topic = self.query(node, "topic", "describe", TOPIC)
            if topic is None or any(len(partition["in_sync"]) < len(NODES) for partition in topic["partitions"]):
                return False
            if any(partition["leader"] != partition["replicas"][0] for partition in topic["partitions"]):
                partitions = [TopicPartition(TOPIC, partition["partition"]) for partition in topic["partitions"]]
                succeeds(self.admin.elect_leaders(ElectionType.PREFERRED, partitions))
                return False
        return True


class Load:
    """The producer and the times of its acknowledgements."""

    def __init__(self, bootstrap, partition):
        # A stopped leader returns no error, so the client must refresh its metadata often to find the new one.
        self.producer = Producer(
            {
                "bootstrap.servers": bootstrap,
                "acks": "all",
                "linger.ms": 0,
                "topic.metadata.refresh.interval.ms": 100,
                "socket.timeout.ms": 1000,
                "log_level": 0,
            }
        )
        self.partition = partition
        self.due = time.monotonic()
        self.acknowledged = []
        self.sent_last = 0  # send time of the newest acknowledged record

    def run(self, what, done):
        """Sends records until done() returns true."""
        deadline = time.monotonic() + WAIT_TIMEOUT_S
        while not done():
            if time.monotonic() > deadline:
                raise SystemExit(f"outage: waited {WAIT_TIMEOUT_S} s for {what}")
            self.due += PERIOD_S
            self.producer.poll(0)
            while (left := self.due - time.monotonic()) > 0:
                # librdkafka rounds down to milliseconds, so a shorter timeout would make this loop spin.
                self.producer.poll(max(left, 0.001))
            sent = time.monotonic()
            self.producer.produce(
                TOPIC,
                b"x" * 100,
                partition=self.partition,
                on_delivery=lambda error, _, sent=sent: self._on_delivery(error, sent),
            )

    def run_steadily(self):
        count = len(self.acknowledged) + STEADY
        self.run("acknowledgements", lambda: len(self.acknowledged) >= count)

    def close(self):
        """Closes the producer. Its threads would otherwise keep requesting metadata during later trials."""
        self.producer.purge()
        self.producer.close()

    def _on_delivery(self, error, sent):
        if error is None:
            self.acknowledged.append(time.monotonic())
            self.sent_last = max(self.sent_last, sent)


def succeeds(future):
    try:
        future.result()
    except KafkaException:
        return False
    return True


def wait_for(what, condition):
    deadline = time.monotonic() + WAIT_TIMEOUT_S
    while not condition():
        if time.monotonic() > deadline:
            raise SystemExit(f"outage: waited {WAIT_TIMEOUT_S} s for {what}")
        time.sleep(0.05)  # polling interval


def trial(cluster, case):
    """Returns the node that failed, and the outage in seconds."""
    fault, to_controller, to_leader = CASES[case]
    controller = cluster.controller()
    # Partition N is led by node N + 1.
    victim = controller if to_controller else controller % 3 + 1
    leader = victim if to_leader else victim % 3 + 1
    load = Load(cluster.bootstrap, leader - 1)
    load.run_steadily()
    start = time.monotonic()
    cluster.processes[victim].send_signal(fault)
    load.run("the node to stop", lambda: cluster.is_gone(victim))
    gone = time.monotonic()
    # Records sent from now on can only be acknowledged without the victim.
    load.run("an acknowledgement", lambda: load.sent_last > gone)
    load.run_steadily()
    load.close()
    times = load.acknowledged
    return victim, max(after - before for before, after in itertools.pairwise(times) if after > start)


def measure(kind, cases, trials, scratch):
    """Returns the outages of each case. Trials alternate between the cases."""
    outages = {case: [] for case in cases}
    cluster = Cluster(kind, scratch / kind)
    try:
        cluster.begin()
        for number in range(1, trials + 1):
            for case in cases:
                victim, outage = trial(cluster, case)
                print(f"{kind} {number}/{trials} {case}: {outage:.3f} s", file=sys.stderr, flush=True)
                outages[case].append(outage)
                cluster.repair(victim)
    finally:
        cluster.end()
    return outages


def take_over(count, scratch):
    """Kills each node in turn and prints the time until all `count` partitions have a live leader."""
    cluster = Cluster("riverrun", scratch / "many")
    try:
        cluster.begin()
        topics = [NewTopic(f"many-{number}", num_partitions=count // 10, replication_factor=3) for number in range(10)]
        for created in cluster.admin.create_topics(topics).values():
            created.result()

        def partitions(admin, timeout=REQUEST_TIMEOUT_S):
            topics = admin.list_topics(timeout=timeout).topics.values()
            return [partition for topic in topics for partition in topic.partitions.values()]

        def are_in_sync():
            return all(len(partition.isrs) == len(NODES) for partition in partitions(cluster.admin))

        for victim in NODES:
            wait_for("all replicas in sync", are_in_sync)
            others = ",".join(address for node, address in cluster.addresses.items() if node != victim)
            admin = AdminClient({"bootstrap.servers": others, "log_level": 0})
            led = sum(partition.leader == victim for partition in partitions(admin))

            def are_taken_over(admin=admin, victim=victim):
                try:
                    return all(partition.leader not in (victim, -1) for partition in partitions(admin, 0.3))
                except KafkaException:  # the request went to the dead node
                    return False

            start = time.monotonic()
            cluster.processes[victim].kill()
            while not are_taken_over():
                pass
            print(f"node {victim} killed: {led} partitions have new leaders after {time.monotonic() - start:.2f} s")
            cluster.processes[victim].wait()
            cluster.start(victim)
    finally:
        cluster.end()


def percentile(values, percent):
    return sorted(values)[math.ceil(len(values) * percent / 100) - 1]


def main():
    parser = argparse.ArgumentParser(
        prog="bench/outage", description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--trials", type=int, default=50, metavar="N", help="trials of each case (default: 50)")
    parser.add_argument("--cases", nargs="+", choices=CASES, default=list(CASES), help="default: all", metavar="CASE")
    parser.add_argument("--kafka", action="store_true", help="measure Apache Kafka too, after riverrun; needs Java 17")
    parser.add_argument(
        "--partitions", type=int, metavar="N", help="measure instead how long N partitions are without a leader"
    )
    options = parser.parse_args()
    # Exit through the finally blocks, so that no node is left running.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(143))
    target = os.environ.get("CARGO_TARGET_DIR", "target")
    with tempfile.TemporaryDirectory(prefix="outage.", dir=target) as scratch:
        if options.partitions:
            take_over(options.partitions, Path(scratch).resolve())
            return
        kinds = ["riverrun", "kafka"] if options.kafka else ["riverrun"]
        outages = {kind: measure(kind, options.cases, options.trials, Path(scratch).resolve()) for kind in kinds}
    print("| fault | broker | p50 | p99 | longest |\n|---|---|---|---|---|")
    for case in options.cases:
        for kind in kinds:
            values = outages[kind][case]
            figures = (percentile(values, 50), percentile(values, 99), max(values))
            print(f"| {case} | {kind} | " + " | ".join(f"{value:.2f} s" for value in figures) + " |")


main()
