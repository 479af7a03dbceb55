"""Runs producers and consumers on three nodes, injects faults and operations one by one, and checks the history."""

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

import damage
import operations
import replicas
from cluster import Cluster, Unavailable
from faults import KINDS, STALLING, Fault, draw, roll
from history import check
from launcher import holds_within, program
from machine import CONTROLLERS, NODES, SPARE, Hosts, Loopback
from operations import OPERATIONS, SESSION_TIMEOUT, Operation, Operator
from traffic import CLIENT, PARTITIONS, TOPIC, Traffic

# Produce and fetch must work again within this time after a fault is healed, or after a lasting one has begun.
SERVES_SECONDS_MAX = 10
# A slower recovery is a failure, but the test continues if the cluster recovers within this time.
TIMEOUT_SECONDS = 60
# A lasting fault is checked this often in a row, because a request can succeed before the fault has any effect.
LASTING_CHECKS = 3
# The memory for requests and responses. It is small, so that slow clients can exhaust it.
REQUEST_MEMORY = "16MiB"
# TCP doubles its retransmission timeout, so after a cut of this length the next attempt is over 20 s away.
LONG_CUT_SECONDS = 30
# With these configs, readers that start again find most records only in the store.
TIERED = ("remote.storage.enable=true", "segment.ms=1000", "local.retention.ms=1000")


def arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="tests/cluster/run", description="Faults in a cluster of three nodes.")
    parser.add_argument("--faults", type=int, help="number of faults (30; none with --operations or --damage)")
    parser.add_argument("--operations", type=int, default=0, help="number of operator actions, with a fourth node (0)")
    parser.add_argument("--seed", type=int, default=random.randrange(1 << 32), help="seed of the schedule (random)")
    parser.add_argument("--seconds", type=float, default=5, help="maximum duration of a fault (5)")
    parser.add_argument("--only", help=f"kinds, separated by commas: {', '.join(KINDS | OPERATIONS)}")
    parser.add_argument("--roll-from", type=Path, help="instead of faults, upgrade from this binary and back")
    parser.add_argument("--damage", action="store_true", help="flip 100 bits and make 10 ranges unreadable on disks")
    parser.add_argument("--controllers", type=int, choices=(0, 1, 3), default=0, help="dedicated controllers (0)")
    parser.add_argument("--cores", type=int, default=1, help="shards of each node (1)")
    parser.add_argument("--in-flight", type=int, default=5, help="maximum in-flight requests per producer (5)")
    parser.add_argument("--tiered", action="store_true", help="tier the topic to a directory that the nodes share")
    parser.add_argument("--loopback", action="store_true", help="no namespaces, and therefore only process faults")
    parser.add_argument("--keep", type=Path, help="directory for the nodes' logs and data")
    options = parser.parse_args()
    if options.faults is None:
        options.faults = 0 if options.operations or options.damage else 30
    if sum(map(bool, (options.operations, options.roll_from, options.controllers))) > 1:
        parser.error("--operations, --roll-from and --controllers exclude each other")
    if options.tiered and options.roll_from:
        parser.error("--tiered and --roll-from exclude each other")
    if options.damage and (options.loopback or options.tiered or options.roll_from or options.operations):
        parser.error("--damage excludes --loopback, --tiered, --roll-from and --operations")
    if unknown := set((options.only or "").split(",")) - {"", *KINDS, *OPERATIONS}:
        parser.error(f"--only: unknown kinds: {', '.join(sorted(unknown))}")
    return options


class Test:
    def __init__(self, cluster: Cluster, in_flight: int, is_tiered: bool = False) -> None:
        self.cluster, self.is_tiered = cluster, is_tiered
        self.traffic = Traffic(cluster.bootstrap, cluster.scratch / "clients.log", in_flight)
        self.admin = AdminClient(CLIENT | {"bootstrap.servers": cluster.bootstrap, "log_level": 0})
        self.operator = Operator(cluster) if SPARE in cluster.machine.nodes else None
        self.violations: list[str] = []
        self.outages: dict[str, list[float]] = defaultdict(list)

    def partitions(self) -> dict[int, tuple[int, int]]:
        """Returns the leader and the ISR size of each partition."""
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
        if self.is_tiered:
            words += [word for config in TIERED for word in ("-c", config)]
        binary = self.cluster.binaries[NODES[0]][0]
        create = [str(word) for word in (binary, *words, "-b", self.cluster.bootstrap)]
        result = subprocess.CompletedProcess[str]([], 1)

        def created() -> bool:
            nonlocal result
            result = subprocess.run(create, check=False, capture_output=True, text=True)
            return result.returncode == 0

        if not holds_within(created, TIMEOUT_SECONDS):
            raise Unavailable(f"the topic cannot be created: {result.stderr}")
        if self.operator:
            self.operator.begin()
        self.traffic.start()
        if not holds_within(lambda: not self.traffic.missing(0), TIMEOUT_SECONDS):
            raise Unavailable(f"the cluster does not serve: {''.join(map(self.cluster.log_tail, NODES))}")

    def inject(self, fault: Fault, rng: random.Random) -> Fault:
        """Injects one round of a fault, and returns the fault with the nodes that it hit."""
        if fault.leader_of is not None:
            leader, _ = self.partitions().get(fault.leader_of, (None, 0))
            fault = fault.targeting(leader) if leader in NODES else fault
        if fault.is_lasting and not holds_within(self.in_sync, TIMEOUT_SECONDS):
            raise Unavailable(f"not all replicas are in sync before {fault}")
        with ExitStack() as stack:
            for name, node in fault.parts:
                stack.enter_context(KINDS[name].begin(self.cluster, node, rng))
            if fault.is_lasting:
                self.check_progress(fault)
            else:
                time.sleep(fault.seconds / fault.rounds)
        return fault

    def check_progress(self, fault: Fault) -> None:
        """Checks that the cluster keeps serving while a fault lasts."""
        ends, checks = time.monotonic() + fault.seconds, 0
        # An operation may have given a node a long session, which the others wait for.
        sessions = (int(str(settings.get(SESSION_TIMEOUT, 0))) for settings in self.cluster.settings.values())
        limit = SERVES_SECONDS_MAX + max(sessions) / 1000
        while checks < LASTING_CHECKS or time.monotonic() < ends:
            since, checks = time.monotonic(), checks + 1
            if not holds_within(lambda: not self.traffic.missing(since), limit):
                missing = ", ".join(self.traffic.missing(since))
                self.fail(f"during {fault}: not served for {limit:.0f} s: {missing}")
                return

    def run(self, number: int, fault: Fault) -> None:
        began, rng = time.monotonic(), random.Random(fault.seed)
        for left in reversed(range(fault.rounds)):
            fault = self.inject(fault, rng)
            if left:
                time.sleep(rng.random())
        self.await_service(number, fault, began, [node for name, node in fault.parts if KINDS[name].may_exit])

    def operate(self, number: int, operation: Operation) -> None:
        assert self.operator
        self.operator.await_health()
        began = time.monotonic()
        try:
            self.operator.run(operation)
        except Unavailable as error:
            raise Unavailable(f"operation {number}, {operation}: {error}") from None
        self.await_service(number, operation, began, [])

    def await_service(self, number: int, fault: Fault | Operation, began: float, may_exit: list[int]) -> None:
        """Checks that the cluster serves again after a fault or an operation."""
        healed = time.monotonic()
        self.traffic.rewind()
        missing: list[str] = []
        if not holds_within(lambda: not self.traffic.missing(healed), SERVES_SECONDS_MAX):
            missing = self.traffic.missing(healed)
        served = holds_within(lambda: not self.traffic.missing(healed), TIMEOUT_SECONDS)
        end = time.monotonic()
        outage = self.traffic.outage(began, end)
        self.outages[fault.kind].append(outage)
        print(f"{number:3} {fault!s:36} for {healed - began:4.1f} s: outage {outage:5.2f} s", flush=True)
        if missing:
            what = f"not served after {SERVES_SECONDS_MAX} s: {', '.join(missing)}"
            self.fail(f"fault {number}, {fault}: {what}; recovered after {end - healed:.1f} s")
        for node in may_exit:
            self.cluster.restart_if_exited(node)
        for node in self.cluster.machine.nodes:
            if self.cluster.check_exited(node):
                self.cluster.start(node)
        for what in self.cluster.violations + self.traffic.violations:
            self.fail(f"fault {number}, {fault}: {what}")
        self.cluster.violations, self.traffic.violations = [], []
        if not served:
            raise Unavailable("the cluster does not serve any more")

    def long_cut(self) -> None:
        """Isolates a node for a long time, and kills another just as it returns, so that it is needed at once."""
        rng = random.Random(1)
        with KINDS["cut"].begin(self.cluster, 1, rng):
            time.sleep(LONG_CUT_SECONDS)
        with KINDS["kill"].begin(self.cluster, 2, rng):
            healed = time.monotonic()
            holds_within(lambda: min(self.traffic.last_acknowledged.values()) > healed, TIMEOUT_SECONDS)
            seconds = time.monotonic() - healed
        what = f"cut 1 for {LONG_CUT_SECONDS} s, then kill 2: outage {seconds:.2f} s"
        if seconds > SERVES_SECONDS_MAX:
            self.fail(what)
        else:
            print(f"    {what}", flush=True)

    def fail(self, what: str) -> None:
        print(f"    FAILED: {what}", flush=True)
        self.violations.append(what)

    def end(self) -> None:
        """Checks the history and compares the replicas."""
        if self.operator:
            self.operator.end()
        if not holds_within(self.in_sync, TIMEOUT_SECONDS):
            self.fail(f"not all replicas are in sync {TIMEOUT_SECONDS} s after the last fault")
        self.traffic.finish()
        topic = replicas.topic_id(self.admin, TOPIC)
        for node in NODES:
            self.cluster.terminate(node)
        history = self.traffic.history
        ends = {position.partition: position.offset + 1 for position in sorted(history.final)}
        stored, tiered_ends = replicas.tiered(self.cluster.scratch / "store")
        has_deleted = False
        for node in NODES:
            starts = replicas.starts(self.cluster.data(node), topic, ends) if self.is_tiered else {}
            for partition, start in starts.items():
                if start > tiered_ends[partition]:
                    self.fail(f"partition {partition} on node {node} starts at {start}, above the tiered end")
            # The store stands in for the deleted segments, so it is compared with the other replicas too.
            deleted = {at: batch for at, batch in stored.items() if at.offset < starts.get(at.partition, 0)}
            history.replicas[node] = deleted | replicas.batches(self.cluster.data(node), topic, starts, ends)
            has_deleted |= bool(deleted)
        if self.is_tiered and not has_deleted:
            self.fail("no tiered records were deleted from a disk")
        for what in self.cluster.violations + self.traffic.violations + check(history):
            self.fail(what)

    def summary(self) -> None:
        print(f"\n{'outage':20} {'faults':>6} {'p50':>7} {'p99':>7}")
        for kind, outages in sorted(self.outages.items()):
            # `quantiles` needs at least two values.
            ranks = statistics.quantiles(outages * 2, n=100, method="inclusive")
            print(f"{kind:20} {len(outages):6} {ranks[49]:5.2f} s {ranks[98]:5.2f} s")


def run(options: argparse.Namespace, scratch: Path) -> bool:
    """Returns whether the cluster kept every guarantee."""
    began = time.monotonic()
    controllers = CONTROLLERS[: options.controllers]
    nodes = (*NODES, SPARE) if options.operations else (*NODES, *controllers)
    names = [name for name, kind in KINDS.items() if kind.needs in (Loopback if options.loopback else Hosts).faults]
    actions = list(OPERATIONS)
    if options.only:
        names = [name for name in names if name in options.only.split(",")]
        actions = [name for name in actions if name in options.only.split(",")]
    faults = roll() if options.roll_from else draw(options.seed, options.faults, names, options.seconds, controllers)
    may_stall = options.damage or any(fault.kind in STALLING for fault in faults)
    machine = Loopback(scratch, nodes) if options.loopback else Hosts(scratch, nodes, may_stall)
    steps: list[Fault | Operation] = [*faults, *operations.draw(options.seed, options.operations, actions)]
    if faults and options.operations:
        random.Random(options.seed).shuffle(steps)
    kinds = ", ".join(sorted({step.kind for step in steps}))
    print(f"seed {options.seed}, {len(faults)} faults, {options.operations} operations: {kinds}", flush=True)
    # A build during the run must not change what is tested.
    binaries = [Path(shutil.copy(program(), scratch / "riverrun"))]
    if options.roll_from:
        binaries.insert(0, Path(shutil.copy(options.roll_from, scratch / "riverrun-before")))
    test = Test(Cluster(binaries, machine, scratch, options.cores), options.in_flight, options.tiered)
    if options.tiered:
        test.cluster.common = {
            "remote.log.storage.system.enable": "true",
            "remote.storage.url": f"file://{scratch.resolve()}/store",
            "remote.log.manager.task.interval.ms": 500,
            "log.retention.check.interval.ms": 500,
        }
    if options.damage:
        test.cluster.common |= damage.SETTINGS
    if any(fault.kind == "slow-clients" for fault in faults):
        for settings in test.cluster.settings.values():
            settings["request.memory.max.bytes"] = REQUEST_MEMORY
    try:
        test.begin()
        if options.damage:
            damage.Damage(test.cluster, replicas.topic_id(test.admin, TOPIC), options.seed).run(test.traffic)
        if "cut" in names and faults and not options.roll_from:
            test.long_cut()
        for number, step in enumerate(steps, 1):
            if isinstance(step, Operation):
                test.operate(number, step)
            else:
                test.run(number, step)
        test.end()
    except Unavailable as error:
        test.fail(str(error))
    test.summary()
    for binary in binaries:
        binary.unlink()
    if test.violations:
        # The disks vanish with this process.
        for node in nodes:
            shutil.copytree(machine.data(node), scratch / f"data{node}", dirs_exist_ok=True)
    print(f"cluster: {len(test.violations)} failed, {len(test.traffic.history.acknowledged)} records, ", end="")
    print(f"{time.monotonic() - began:.0f} s, seed {options.seed}")
    return not test.violations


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
    # Skip the normal exit, because client threads may be waiting for a cluster that is gone.
    os._exit(0 if good else 1)


if __name__ == "__main__":
    main()
