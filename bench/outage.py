"""Measures how long a producer gets no acknowledgements when one of three nodes fails.

The producer is librdkafka with acks=all. It sends a record every 5 ms, without waiting, to a partition with three
replicas and min.insync.replicas=2. The outage is the longest gap between two acknowledgements after the fault.
The next trial starts when all replicas are in sync and the preferred leaders are restored.

The partial faults need root. For them, each node has its own network namespace and a disk in memory.
"""

import argparse
import itertools
import json
import math
import os
import shutil
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from confluent_kafka import ElectionType, KafkaException, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, NewTopic
from launcher import Process, holds_within
from machine import NODES, Hosts
from rows.results import save
from stopped_thread import stopped_thread

TOPIC = "outage"
PERIOD_S = 0.005
# One second of acknowledgements, awaited before the fault and after recovery.
STEADY = 200
REQUEST_TIMEOUT_S = 5
WAIT_TIMEOUT_S = 180
# The bounds on the duration of a partial fault. A broker may never recover from it.
PARTIAL_S_MIN, PARTIAL_S_MAX = 6, 60

# The signal, whether the victim is the controller, and whether it leads the producer's partition.
CASES = {
    "leader-killed": (signal.SIGKILL, False, True),
    "leader-stopped": (signal.SIGSTOP, False, True),
    "leader-ended": (signal.SIGTERM, False, True),
    "controller-killed": (signal.SIGKILL, True, False),
    "controller-and-leader-killed": (signal.SIGKILL, True, True),
}


@contextmanager
def hung_disk(cluster: "Cluster", node: int) -> Iterator[None]:
    cluster.hosts.stall(node, math.inf)
    try:
        yield
    finally:
        cluster.hosts.stall(node, 0)


@contextmanager
def hung_shard(cluster: "Cluster", node: int) -> Iterator[None]:
    # The nodes of the partial faults have two shards. The first would take the whole node down with it.
    with stopped_thread(cluster.processes[node].pid, "shard-1"):
        yield


@contextmanager
def blocked_port(cluster: "Cluster", node: int) -> Iterator[None]:
    """Blocks the connections that other nodes open. Kafka's followers use the port for clients."""
    ports = [int((cluster.home / str(node) / name).read_text().split(":")[1]) for name in ("address", "peer")]
    for port in ports:
        cluster.hosts.block(node, port)
    yield
    for port in ports:
        cluster.hosts.unblock(node, port)


@contextmanager
def isolated(cluster: "Cluster", node: int) -> Iterator[None]:
    """Cuts a node off from the other nodes, but not from the producer."""
    pairs = [pair for other in NODES if other != node for pair in ((node, other), (other, node))]
    cluster.hosts.cut(pairs)
    yield
    cluster.hosts.join(pairs)


# The faults of a leader that keeps running. It is not the controller.
PARTIAL_CASES = {
    "disk-hung": hung_disk,
    "shard-hung": hung_shard,
    "port-blocked": blocked_port,
    "leader-isolated": isolated,
}
RIVERRUN_ONLY = ("shard-hung",)


def prepare(kind: str, home: Path, *settings: str, environment: dict[str, str] | None = None) -> Path:
    subprocess.run(["bench/nodes", kind, home, *settings], check=True, env=os.environ | (environment or {}))
    return home


class Cluster:
    """Three nodes, and a topic with one partition led by each."""

    def __init__(self, home, hosts=None):
        """Uses the nodes that `prepare` has created. With `hosts`, they run there instead of on loopback."""
        self.hosts = hosts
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
            lambda: self._check_alive() or succeeds(self.admin.create_topics([topic])[TOPIC]),
        )
        self.wait_until_healthy()

    def start(self, node):
        inside = self.hosts.inside(node) if self.hosts else []
        folder = self.home / str(node)
        self.processes[node] = Process([folder / "run"], folder / "log", prefix=inside)

    def end(self):
        for process in self.processes.values():
            process.end()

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

    def _check_alive(self):
        for process in self.processes.values():
            process.check_alive()

    def _is_healthy(self):
        self._check_alive()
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
    if not holds_within(condition, WAIT_TIMEOUT_S, pause=0.05):
        raise SystemExit(f"outage: waited {WAIT_TIMEOUT_S} s for {what}")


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


def partial_trial(cluster: Cluster, case: str) -> tuple[int, float]:
    """Like `trial`, for a partial fault. The outage is infinite if it lasts as long as the fault."""
    victim = cluster.controller() % 3 + 1
    load = Load(cluster.bootstrap, victim - 1)
    load.run_steadily()
    start = time.monotonic()
    with PARTIAL_CASES[case](cluster, victim):
        begun, count = time.monotonic(), len(load.acknowledged)
        # The outage may begin only when the other nodes react to the fault.
        ends = begun + PARTIAL_S_MIN

        def has_recovered() -> bool:
            return load.sent_last > ends and len(load.acknowledged) >= count + STEADY

        load.run("the end of the fault", lambda: has_recovered() or time.monotonic() > begun + PARTIAL_S_MAX)
        is_recovered = has_recovered()
        load.close()
    gaps = [after - before for before, after in itertools.pairwise(load.acknowledged) if after > start]
    return victim, max(gaps) if is_recovered else math.inf


def measure_partial(kind: str, cases: list[str], trials: int, scratch: Path) -> dict[str, list[float]]:
    """Runs `measure` in namespaces, which the kernel cleans up however the process ends."""
    settings = ["cores=2"] if kind == "riverrun" else []
    addresses = " ".join(f"10.77.{node}.2" for node in NODES)
    home = prepare(kind, scratch / f"{kind}-partial", *settings, environment={"NODES_HOSTS": addresses})
    words = ["setpriv", "--pdeathsig", "KILL", "unshare", "--net", "--mount", "--pid", "--mount-proc", "--kill-child"]
    words += [sys.executable, "-B", __file__, "--inside", str(home), "--trials", str(trials), "--cases", *cases]
    return json.loads(subprocess.run(words, check=True, stdout=subprocess.PIPE).stdout)


def on_hosts(home: Path) -> Cluster:
    """Moves the prepared nodes to their own hosts and disks."""
    hosts = Hosts(home, may_stall=True)
    for node in NODES:
        data, moved = home / str(node) / "data", hosts.data(node) / "data"
        # Only Kafka's directory has been formatted.
        data.mkdir(exist_ok=True)
        shutil.move(data, moved)
        data.symlink_to(moved)
    return Cluster(home, hosts)


def measure(cluster, cases, trials):
    """Returns the outages of each case. Trials alternate between the cases."""
    outages = {case: [] for case in cases}
    try:
        cluster.begin()
        for number in range(1, trials + 1):
            for case in cases:
                victim, outage = (partial_trial if case in PARTIAL_CASES else trial)(cluster, case)
                print(f"{cluster.home.name} {number}/{trials} {case}: {outage:.3f} s", file=sys.stderr, flush=True)
                outages[case].append(outage)
                cluster.repair(victim)
    finally:
        cluster.end()
    return outages


def measure_all(kind: str, cases: list[str], trials: int, scratch: Path) -> dict[str, list[float]]:
    outages = {}
    if whole := [case for case in cases if case in CASES]:
        outages |= measure(Cluster(prepare(kind, scratch / kind)), whole, trials)
    applies = [case for case in cases if kind == "riverrun" or case not in RIVERRUN_ONLY]
    if partial := [case for case in applies if case in PARTIAL_CASES]:
        outages |= measure_partial(kind, partial, trials, scratch)
    return outages


def take_over(count, scratch):
    """Kills each node in turn and prints the time until all `count` partitions have a live leader."""
    cluster = Cluster(prepare("riverrun", scratch / "many"))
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
    parser.add_argument(
        "--cases",
        nargs="+",
        choices=[*CASES, *PARTIAL_CASES],
        default=[*CASES, *(PARTIAL_CASES if os.geteuid() == 0 else ())],
        help="default: all, or without root all but the partial faults",
        metavar="CASE",
    )
    parser.add_argument("--json", type=Path, metavar="FILE", help="append the outages of each case, for bench/figures")
    parser.add_argument("--inside", type=Path, help=argparse.SUPPRESS)
    parser.add_argument("--kafka", action="store_true", help="measure Apache Kafka too, after riverrun; needs Java 25")
    parser.add_argument(
        "--partitions", type=int, metavar="N", help="measure instead how long N partitions are without a leader"
    )
    options = parser.parse_args()
    # Exit through the finally blocks, so that no node is left running.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(143))
    if options.inside:
        print(json.dumps(measure(on_hosts(options.inside), options.cases, options.trials)))
        return
    target = os.environ.get("CARGO_TARGET_DIR", "target")
    with tempfile.TemporaryDirectory(prefix="outage.", dir=target) as scratch:
        if options.partitions:
            take_over(options.partitions, Path(scratch).resolve())
            return
        kinds = ["riverrun", "kafka"] if options.kafka else ["riverrun"]
        outages = {kind: measure_all(kind, options.cases, options.trials, Path(scratch).resolve()) for kind in kinds}
    print("| fault | broker | p50 | p99 | longest |\n|---|---|---|---|---|")
    for case in options.cases:
        if options.json:
            save(options.json, case, [outages[kind][case] for kind in kinds if case in outages[kind]])
        for kind in (kind for kind in kinds if case in outages[kind]):
            values = outages[kind][case]
            figures = (percentile(values, 50), percentile(values, 99), max(values))
            texts = (f"{value:.2f} s" if value < math.inf else f"over {PARTIAL_S_MAX} s" for value in figures)
            print(f"| {case} | {kind} | " + " | ".join(texts) + " |")


main()
