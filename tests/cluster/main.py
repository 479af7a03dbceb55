"""Three nodes, producers and readers, one fault or operation after the other; then the history of it all is checked."""

import argparse
import os
import random
import shutil
import statistics
import subprocess
import sys
import tempfile
import time
import traceback
from collections import defaultdict
from contextlib import ExitStack
from pathlib import Path

from confluent_kafka import KafkaException
from confluent_kafka.admin import AdminClient

import operations
import replicas
from cluster import Cluster, Ended, until
from faults import KINDS, Fault, draw, roll
from history import check
from machine import NODES, SPARE, Hosts, Loopback
from operations import OPERATIONS, Operation, Operator
from traffic import CLIENT, PARTITIONS, TOPIC, Traffic

ROOT = Path(__file__).resolve().parents[2]
# After everything is healed, records must be taken and given again within this time.
SERVES_SECONDS_MAX = 10
# A cluster that takes longer has failed, but the test goes on if it serves within this time.
PATIENCE_SECONDS = 60
# TCP doubles the time between retransmissions: after a cut of this length, the next one is over 20 s away.
LONG_CUT_SECONDS = 30


def arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="tests/cluster/run", description="Faults in a cluster of three nodes.")
    parser.add_argument("--faults", type=int, help="how many (30; none with --operations)")
    parser.add_argument("--operations", type=int, default=0, help="actions of an operator, with a fourth node (0)")
    parser.add_argument("--seed", type=int, default=random.randrange(1 << 32), help="determines them (random)")
    parser.add_argument("--seconds", type=float, default=5, help="how long a fault lasts at most (5)")
    parser.add_argument("--only", help=f"kinds, separated by commas: {', '.join(KINDS | OPERATIONS)}")
    parser.add_argument("--roll-from", type=Path, help="another release: instead of faults, upgrades from it and back")
    parser.add_argument("--cores", type=int, default=1, help="shards of each node (1)")
    parser.add_argument("--in-flight", type=int, default=5, help="requests that a producer sends at a time (5)")
    parser.add_argument("--loopback", action="store_true", help="without namespaces: only the faults of processes")
    parser.add_argument("--keep", type=Path, help="directory for the nodes' logs and data")
    options = parser.parse_args()
    if options.faults is None:
        options.faults = 0 if options.operations else 30
    if options.operations and options.roll_from:
        parser.error("--operations and --roll-from exclude each other")
    if unknown := set((options.only or "").split(",")) - {"", *KINDS, *OPERATIONS}:
        parser.error(f"--only: unknown kinds: {', '.join(sorted(unknown))}")
    return options


class Test:
    def __init__(self, cluster: Cluster, in_flight: int) -> None:
        self.cluster = cluster
        self.traffic = Traffic(cluster.bootstrap, cluster.scratch / "clients.log", in_flight)
        self.admin = AdminClient(CLIENT | {"bootstrap.servers": cluster.bootstrap, "log_level": 0})
        self.operator = Operator(cluster) if SPARE in cluster.machine.nodes else None
        self.wrong: list[str] = []
        self.outages: dict[str, list[float]] = defaultdict(list)

    def partitions(self) -> dict[int, tuple[int, int]]:
        """The leader of each partition, and how many replicas are in sync."""
        try:
            found = self.admin.list_topics(TOPIC, timeout=2).topics[TOPIC].partitions
        except KafkaException:
            return {}
        return {number: (one.leader, len(one.isrs)) for number, one in found.items()}

    def in_sync(self) -> bool:
        counts = [count for _, count in self.partitions().values()]
        return len(counts) >= PARTITIONS and set(counts) == {len(NODES)}

    def begin(self) -> None:
        for node in self.cluster.machine.nodes:
            self.cluster.start(node)
        words = ["topic", "create", TOPIC, "-r", len(NODES), "-p", PARTITIONS, "-c", "min.insync.replicas=2"]
        binary = self.cluster.binaries[NODES[0]][0]
        create = [str(word) for word in (binary, *words, "-b", self.cluster.bootstrap)]
        told = subprocess.CompletedProcess[str]([], 1)

        def created() -> bool:
            nonlocal told
            told = subprocess.run(create, check=False, capture_output=True, text=True)
            return told.returncode == 0

        if not until(created, PATIENCE_SECONDS):
            raise Ended(f"the topic cannot be created: {told.stderr}")
        if self.operator:
            self.operator.begin()
        self.traffic.start()
        if not until(lambda: not self.traffic.missing(0), PATIENCE_SECONDS):
            raise Ended(f"the cluster does not serve: {''.join(map(self.cluster.last_words, NODES))}")

    def strike(self, fault: Fault, chance: random.Random) -> Fault:
        """One round of it; returns it with the nodes that it met."""
        if fault.leader_of is not None:
            leader, _ = self.partitions().get(fault.leader_of, (None, 0))
            fault = fault.aimed(leader) if leader in NODES else fault
        with ExitStack() as stack:
            for name, node in fault.parts:
                stack.enter_context(KINDS[name].begin(self.cluster, node, chance))
            time.sleep(fault.seconds / fault.rounds)
        return fault

    def run(self, number: int, fault: Fault) -> None:
        began, chance = time.monotonic(), random.Random(fault.seed)
        for left in reversed(range(fault.rounds)):
            fault = self.strike(fault, chance)
            if left:
                time.sleep(chance.random())
        self.await_service(number, fault, began)

    def operate(self, number: int, operation: Operation) -> None:
        assert self.operator
        self.operator.await_health()
        began = time.monotonic()
        try:
            self.operator.run(operation)
        except Ended as ended:
            raise Ended(f"operation {number}, {operation}: {ended}") from None
        self.await_service(number, operation, began)

    def await_service(self, number: int, fault: Fault | Operation, began: float) -> None:
        """Checks that the cluster serves again after a fault or an operation."""
        healed = time.monotonic()
        self.traffic.rewind()
        missing: list[str] = []
        if not until(lambda: not self.traffic.missing(healed), SERVES_SECONDS_MAX):
            missing = self.traffic.missing(healed)
        served = until(lambda: not self.traffic.missing(healed), PATIENCE_SECONDS)
        end = time.monotonic()
        outage = self.traffic.outage(began, end)
        self.outages[fault.kind].append(outage)
        print(f"{number:3} {fault!s:36} for {healed - began:4.1f} s: outage {outage:5.2f} s", flush=True)
        if missing:
            what = f"not served after {SERVES_SECONDS_MAX} s: {', '.join(missing)}"
            self.fail(f"fault {number}, {fault}: {what}; all was after {end - healed:.1f} s")
        for node in self.cluster.machine.nodes:
            if self.cluster.note_ended(node):
                self.cluster.start(node)
        for what in self.cluster.wrong + self.traffic.wrong:
            self.fail(f"fault {number}, {fault}: {what}")
        self.cluster.wrong, self.traffic.wrong = [], []
        if not served:
            raise Ended("the cluster does not serve any more")

    def long_cut(self) -> None:
        """A node that was cut off for long is needed as soon as it is back, because another one dies."""
        chance = random.Random(1)
        with KINDS["cut"].begin(self.cluster, 1, chance):
            time.sleep(LONG_CUT_SECONDS)
        with KINDS["kill"].begin(self.cluster, 2, chance):
            healed = time.monotonic()
            until(lambda: min(self.traffic.last_acknowledged.values()) > healed, PATIENCE_SECONDS)
            seconds = time.monotonic() - healed
        what = f"cut 1 for {LONG_CUT_SECONDS} s, then kill 2: outage {seconds:.2f} s"
        if seconds > SERVES_SECONDS_MAX:
            self.fail(what)
        else:
            print(f"    {what}", flush=True)

    def fail(self, what: str) -> None:
        print(f"    FAILED: {what}", flush=True)
        self.wrong.append(what)

    def end(self) -> None:
        """Compares what is left everywhere."""
        if self.operator:
            self.operator.end()
        if not until(self.in_sync, PATIENCE_SECONDS):
            self.fail(f"not all replicas are in sync {PATIENCE_SECONDS} s after the last fault")
        self.traffic.finish()
        topic = replicas.topic_id(self.admin, TOPIC)
        for node in NODES:
            self.cluster.terminate(node)
        history = self.traffic.history
        ends = {place.partition: place.offset + 1 for place in sorted(history.final)}
        for node in NODES:
            history.replicas[node] = replicas.batches(self.cluster.data(node), topic, ends)
        for what in self.cluster.wrong + self.traffic.wrong + check(history):
            self.fail(what)

    def summary(self) -> None:
        print(f"\n{'outage':20} {'faults':>6} {'p50':>7} {'p99':>7}")
        for kind, outages in sorted(self.outages.items()):
            # One outage alone has no ranks.
            ranks = statistics.quantiles(outages * 2, n=100, method="inclusive")
            print(f"{kind:20} {len(outages):6} {ranks[49]:5.2f} s {ranks[98]:5.2f} s")


def run(options: argparse.Namespace, scratch: Path) -> bool:
    """Whether the cluster kept every promise."""
    began = time.monotonic()
    nodes = (*NODES, SPARE) if options.operations else NODES
    machine = Loopback(scratch, nodes) if options.loopback else Hosts(scratch, nodes)
    names = [name for name, kind in KINDS.items() if kind.needs in machine.faults]
    actions = list(OPERATIONS)
    if options.only:
        names = [name for name in names if name in options.only.split(",")]
        actions = [name for name in actions if name in options.only.split(",")]
    faults = roll() if options.roll_from else draw(options.seed, options.faults, names, options.seconds)
    steps: list[Fault | Operation] = [*faults, *operations.draw(options.seed, options.operations, actions)]
    if faults and options.operations:
        random.Random(options.seed).shuffle(steps)
    kinds = ", ".join(sorted({step.kind for step in steps}))
    print(f"seed {options.seed}, {len(faults)} faults, {options.operations} operations: {kinds}", flush=True)
    target = os.environ.get("CARGO_TARGET_DIR", str(ROOT / "target"))
    # A build during the run must not change what is tested.
    binaries = [Path(shutil.copy(os.environ.get("RIVERRUN", f"{target}/release/riverrun"), scratch / "riverrun"))]
    if options.roll_from:
        binaries.insert(0, Path(shutil.copy(options.roll_from, scratch / "riverrun-before")))
    test = Test(Cluster(binaries, machine, scratch, options.cores), options.in_flight)
    try:
        test.begin()
        if "cut" in names and faults and not options.roll_from:
            test.long_cut()
        for number, step in enumerate(steps, 1):
            if isinstance(step, Operation):
                test.operate(number, step)
            else:
                test.run(number, step)
        test.end()
    except Ended as ended:
        test.fail(str(ended))
    test.summary()
    for binary in binaries:
        binary.unlink()
    if test.wrong:
        # The disks vanish with this process.
        for node in nodes:
            shutil.copytree(machine.data(node), scratch / f"data{node}", dirs_exist_ok=True)
    print(f"cluster: {len(test.wrong)} failed, {len(test.traffic.history.acknowledged)} records, ", end="")
    print(f"{time.monotonic() - began:.0f} s, seed {options.seed}")
    return not test.wrong


def main() -> None:
    options = arguments()
    scratch = options.keep or Path(tempfile.mkdtemp(prefix="cluster-"))
    scratch.mkdir(exist_ok=True)
    good = False
    try:
        good = run(options, scratch)
    except Exception:
        traceback.print_exc()
    if not good:
        print(f"the nodes' data and the logs of nodes and clients are in {scratch}")
    elif options.keep is None:
        shutil.rmtree(scratch, ignore_errors=True)
    sys.stdout.flush()
    # Threads of clients wait for a cluster that may be gone.
    os._exit(0 if good else 1)


if __name__ == "__main__":
    main()
