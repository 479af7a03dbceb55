#!/usr/bin/env -S python3 -B
"""Measures a failover in a cluster of three nodes with many topics, and with a tenth of them.

Each topic has one partition with three replicas. One broker is killed, and started again afterwards. The script fails
if the failover is too slow, if a running broker is fenced, or if the controller's CPU time grows too fast. It needs only
Python's standard library, and takes the binary from $RIVERRUN (default: target/release/riverrun).
"""

import argparse
import os
import shutil
import sys
import tempfile
import time
from dataclasses import dataclass
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[1]))
from cluster import Cluster, Unavailable
from launcher import Failed, holds_within, program
from machine import NODES, Loopback
from protocol import Connection

FAILOVER_SECONDS_MAX = 3
# The maximum growth in CPU time for ten times as many topics.
CPU_GROWTH_MAX = 15
TIMEOUT_SECONDS = 300
TOPICS_PER_REQUEST = 1000
# The failover is over when this many of the killed broker's partitions, evenly spread, have acknowledged a record.
SAMPLES = 20
# A node is idle if it uses less than this share of a core over this time.
IDLE_SHARE, IDLE_SECONDS = 0.1, 0.25


@dataclass
class Measurement:
    topics: int
    creation_seconds: float
    failover_seconds: float
    # CPU time of the controller after the kill, until it is idle again. This includes its work as a broker.
    cpu_seconds: float
    rejoin_seconds: float
    memory_bytes: int
    # Running brokers that were fenced at any time.
    fenced: list[int]

    def __str__(self) -> str:
        return (
            f"{self.topics} topics: created in {self.creation_seconds:.1f} s, failover {self.failover_seconds:.2f} s, "
            f"controller's CPU {self.cpu_seconds:.3f} s, in sync {self.rejoin_seconds:.1f} s after the restart, "
            f"{self.memory_bytes >> 20} MiB per node"
        )


def cpu_seconds(cluster: Cluster, node: int) -> float:
    threads = Path(f"/proc/{cluster.processes[node].pid}/task").glob("*/schedstat")
    return sum(int(thread.read_text().split()[0]) for thread in threads) / 1e9


def memory_bytes(cluster: Cluster, node: int) -> int:
    pages = Path(f"/proc/{cluster.processes[node].pid}/statm").read_text().split()[1]
    return int(pages) * os.sysconf("SC_PAGE_SIZE")


def await_idle(cluster: Cluster, nodes: list[int]) -> None:
    def is_idle() -> bool:
        before = [cpu_seconds(cluster, node) for node in nodes]
        time.sleep(IDLE_SECONDS)
        used = (cpu_seconds(cluster, node) - earlier for node, earlier in zip(nodes, before, strict=True))
        return max(used) < IDLE_SHARE * IDLE_SECONDS

    if not holds_within(is_idle, TIMEOUT_SECONDS, 0):
        raise Unavailable("the nodes stay busy")


def connect(cluster: Cluster, node: int) -> Connection:
    cluster.processes[node].await_ready(TIMEOUT_SECONDS)
    return Connection(cluster.machine.address(node, "clients"))


def await_in_sync(connection: Connection, count: int) -> None:
    def is_complete() -> bool:
        topics = connection.metadata(None).topics.values()
        return sum(len(it.in_sync) == len(NODES) for it in topics) == count

    if not holds_within(is_complete, TIMEOUT_SECONDS, 0.5):
        raise Unavailable("not all replicas get in sync")


def await_writes(connections: dict[int, Connection], names: list[str]) -> None:
    """Returns when each topic has acknowledged a record at one of the nodes."""
    waiting = set(names)

    def are_written() -> bool:
        for node, connection in connections.items():
            known = connection.metadata(sorted(waiting)).topics
            if led := [name for name, partition in known.items() if partition.leader == node]:
                waiting.difference_update(connection.produce(led))
        return not waiting

    if not holds_within(are_written, TIMEOUT_SECONDS, 0.01):
        raise Unavailable(f"topics do not accept records: {sorted(waiting)}")


def measure(cluster: Cluster, count: int, kills_controller: bool) -> Measurement:
    for node in NODES:
        cluster.start(node)
    connections = {node: connect(cluster, node) for node in NODES}
    first = connections[NODES[0]]
    holds_within(lambda: len(first.metadata([]).brokers) == len(NODES), TIMEOUT_SECONDS)
    began = time.monotonic()
    for start in range(0, count, TOPICS_PER_REQUEST):
        names = [f"topic-{number}" for number in range(start, min(start + TOPICS_PER_REQUEST, count))]
        if (errors := first.create_topics(names, len(NODES))) != {0}:
            raise Unavailable(f"CreateTopics fails after {start} topics with the errors {errors}")
    creation_seconds = time.monotonic() - began
    await_in_sync(first, count)
    await_idle(cluster, list(NODES))

    known = first.metadata(None)
    victim = next(node for node in NODES if (node == known.controller) == kills_controller)
    led = [name for name, partition in known.topics.items() if partition.leader == victim]
    del connections[victim]
    before = {node: cpu_seconds(cluster, node) for node in connections}
    began = time.monotonic()
    cluster.kill(victim)
    await_writes(connections, led[:: max(len(led) // SAMPLES, 1)])
    failover_seconds = time.monotonic() - began
    await_idle(cluster, list(connections))
    survivor = next(iter(connections.values()))
    controller = survivor.metadata([]).controller
    cpu = cpu_seconds(cluster, controller) - before[controller]

    expected = {victim: cluster.times_fenced(victim)}
    began = time.monotonic()
    cluster.start(victim)
    await_in_sync(survivor, count)
    rejoin_seconds = time.monotonic() - began
    fenced = [node for node in NODES if cluster.times_fenced(node) > expected.get(node, 0)]
    memory = max(memory_bytes(cluster, node) for node in NODES)
    return Measurement(count, creation_seconds, failover_seconds, cpu, rejoin_seconds, memory, fenced)


def run(options: argparse.Namespace, count: int) -> Measurement:
    scratch = Path(tempfile.mkdtemp(prefix="many-topics-"))
    cluster = Cluster([program()], Loopback(scratch), scratch, options.cores)
    for node in NODES:
        cluster.settings[node]["shards.pinned"] = "false"
    try:
        measurement = measure(cluster, count, options.kill_controller)
    finally:
        for process in cluster.processes.values():
            process.end()
        if options.keep:
            print(f"the nodes' data and logs are in {scratch}")
        else:
            shutil.rmtree(scratch)
    print(measurement, flush=True)
    return measurement


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--topics", type=int, default=50_000, help="number of topics (50000)")
    parser.add_argument("--cores", type=int, default=1, help="shards of each node (1)")
    parser.add_argument("--kill-controller", action="store_true", help="kill the controller, not another broker")
    parser.add_argument("--keep", action="store_true", help="keep the nodes' data and logs")
    options = parser.parse_args()
    try:
        few, many = run(options, options.topics // 10), run(options, options.topics)
    except (Failed, Unavailable) as error:
        sys.exit(f"FAILED: {error}")
    growth = many.cpu_seconds / few.cpu_seconds
    print(f"ten times the topics cost {growth:.1f} times the controller's CPU")
    violations = [f"running brokers were fenced: {it.fenced}" for it in (few, many) if it.fenced]
    if many.failover_seconds > FAILOVER_SECONDS_MAX:
        violations.append(f"the failover takes more than {FAILOVER_SECONDS_MAX} s")
    if growth > CPU_GROWTH_MAX:
        violations.append(f"the CPU time grows more than {CPU_GROWTH_MAX} times")
    if violations:
        sys.exit(f"FAILED: {'; '.join(violations)}")


if __name__ == "__main__":
    main()
