"""Operator actions, performed with the CLI. The seed determines their sequence.

Each starts and ends with a healthy cluster of four brokers, of which the first three are voters.
"""

import json
import random
import shutil
import signal
import subprocess
import time
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any

from cluster import Cluster, Unavailable
from launcher import Failed, holds_within
from machine import NODES, SPARE
from traffic import TOPIC

BROKERS = (*NODES, SPARE)
REPLICAS = 3
# The operator's own topic, which is deleted and created again. Unlike `TOPIC`, it has no `min.insync.replicas`.
SIDE_TOPIC = "side"
MIN_IN_SYNC = "min.insync.replicas"
SESSION_TIMEOUT = "broker.session.timeout.ms"
# These span more than a factor of five, so that no heartbeat interval derived from one of them suits all the others.
SESSION_TIMEOUTS_MS = (1500, 2000, 8000)
# A command must succeed, and a cluster must be healthy again, within this time.
TIMEOUT_SECONDS = 90
RETRY_SECONDS = 0.2


@dataclass(frozen=True)
class Operation:
    kind: str
    seed: int

    def __str__(self) -> str:
        return self.kind


class Operator:
    def __init__(self, cluster: Cluster) -> None:
        self.cluster = cluster
        self.rng = random.Random(0)
        # The acknowledged records of the side topic.
        self.lines: list[str] = []
        self.written = 0
        for node in BROKERS:
            cluster.settings[node][MIN_IN_SYNC] = 2

    def begin(self) -> None:
        self.await_health()
        self.create_side_topic()

    def run(self, operation: Operation) -> None:
        self.rng = random.Random(operation.seed)
        self.write()
        OPERATIONS[operation.kind](self)
        self.await_health()
        found = self.must("consume", SIDE_TOPIC, "--offset", "beginning", "--exit").split()
        self.expect(f"the records of {SIDE_TOPIC}", sorted(found), sorted(self.lines))
        for topic in (TOPIC, SIDE_TOPIC):
            self.expect(f"the replication factors of {topic}", set(map(len, self.replicas(topic))), {REPLICAS})

    def end(self) -> None:
        """Leaves all replicas on the first three nodes, where they are compared."""
        self.await_health()
        self.remove_spare()

    def attempt(self, *words: object, via: int | None = None, text: str = "") -> subprocess.CompletedProcess[str]:
        """Runs a command, which may fail but has to give a reason."""
        bootstrap = self.cluster.machine.address(via, "clients") if via else self.cluster.bootstrap
        return self.execute(*words, "-b", bootstrap, text=text)

    def execute(self, *words: object, text: str = "") -> subprocess.CompletedProcess[str]:
        command = [str(word) for word in (self.cluster.binaries[NODES[0]][0], *words)]
        try:
            done = subprocess.run(command, input=text, capture_output=True, text=True, timeout=TIMEOUT_SECONDS)
        except subprocess.TimeoutExpired:
            raise Unavailable(f"`{' '.join(command[1:])}` does not end within {TIMEOUT_SECONDS} s") from None
        if done.returncode not in (0, 1) or (done.returncode and not done.stderr.strip()):
            raise Unavailable(f"`{' '.join(command[1:])}` ends with code {done.returncode}: {done.stderr}")
        return done

    def must(self, *words: object, via: int | None = None, unless: str | None = None) -> str:
        """Retries a command until it succeeds. The error text `unless` means that an earlier attempt succeeded."""
        deadline = time.monotonic() + TIMEOUT_SECONDS
        while (done := self.attempt(*words, via=via)).returncode and not (unless and unless in done.stderr):
            if ended := [node for node in self.cluster.processes if self.cluster.check_exited(node)]:
                raise Unavailable(f"nodes {ended} do not run: {self.cluster.violations}")
            if time.monotonic() > deadline:
                raise Unavailable(f"`{' '.join(map(str, words))}` keeps failing: {done.stdout}{done.stderr}")
            time.sleep(RETRY_SECONDS)
        return done.stdout

    def json(self, *words: object, via: int | None = None) -> Any:
        return json.loads(self.must(*words, "-o", "json", via=via))

    def expect(self, what: str, found: object, wanted: object) -> None:
        if found != wanted:
            self.cluster.violations.append(f"{what}: {found}, not {wanted}")

    def await_value(self, what: str, read: Callable[[], object], wanted: object) -> None:
        if not holds_within(lambda: read() == wanted, TIMEOUT_SECONDS, RETRY_SECONDS):
            raise Unavailable(f"{what}: {read()}, not {wanted}, after {TIMEOUT_SECONDS} s")

    def await_health(self) -> None:
        self.await_value("the number of brokers", self.broker_count, len(self.cluster.processes))
        self.await_value("the voters", self.voters, list(NODES))
        self.must("cluster", "health")

    def start(self, node: int) -> None:
        """Starts a node and waits until it serves."""
        cluster = self.cluster
        cluster.start(node)
        try:
            cluster.processes[node].await_ready(TIMEOUT_SECONDS)
        except Failed as error:
            raise Unavailable(f"node {node} does not start: {error}") from None

    def restart(self, node: int) -> None:
        self.cluster.terminate(node)
        self.start(node)
        self.await_health()

    def broker_count(self) -> int:
        return len(self.json("cluster", "describe")["brokers"])

    def voters(self) -> list[int]:
        return sorted(it["node"] for it in self.json("cluster", "quorum")["members"] if it["role"] == "voter")

    def partitions(self, topic: str) -> Any:
        return self.json("topic", "describe", topic)["partitions"]

    def replicas(self, topic: str) -> list[list[int]]:
        return [sorted(it["replicas"]) for it in self.partitions(topic)]

    def create_side_topic(self) -> None:
        self.must("topic", "create", SIDE_TOPIC, "-p", 2, "-r", REPLICAS, unless="already exists")
        self.lines = []

    def write(self) -> None:
        self.written += 1
        line = f"record-{self.written}"
        if (done := self.attempt("produce", SIDE_TOPIC, text=f"{line}\n")).returncode:
            raise Unavailable(f"a healthy cluster refuses a record: {done.stderr}")
        self.lines.append(line)

    def random_pause(self, seconds_max: float = 0.3) -> None:
        """Sleeps for a random time, so that the next step overlaps the previous one at a random stage."""
        time.sleep(self.rng.uniform(0, seconds_max))

    def move(self, brokers: list[int], *flags: str) -> None:
        self.must("topic", "reassign", TOPIC, "--brokers", ",".join(map(str, brokers)), *flags)

    def other_brokers(self) -> tuple[list[int], list[int]]:
        """Returns the replicas of the first partition, and a different set of brokers."""
        home = self.replicas(TOPIC)[0]
        leaving = self.rng.choice(home)
        return home, [node for node in BROKERS if node != leaving]

    def settle_on(self, brokers: list[int]) -> None:
        self.move(brokers)
        self.await_value("the replicas", lambda: {tuple(it) for it in self.replicas(TOPIC)}, {tuple(brokers)})

    def remove_spare(self) -> None:
        self.must("cluster", "drain", SPARE)
        self.cluster.terminate(SPARE)
        del self.cluster.processes[SPARE]
        self.must("cluster", "remove", SPARE, unless="not registered")


def reassign(operator: Operator) -> None:
    operator.settle_on(operator.other_brokers()[1])


def away_and_back(operator: Operator) -> None:
    home, away = operator.other_brokers()
    operator.move(away, *operator.rng.choice(([], ["--no-wait"])))
    operator.settle_on(home)


def reassign_twice(operator: Operator) -> None:
    _, away = operator.other_brokers()
    for _ in range(2):
        operator.move(away, "--no-wait")
    operator.settle_on(away)


def cancel(operator: Operator) -> None:
    operator.move(operator.other_brokers()[1], "--no-wait")
    operator.random_pause(0.05)
    operator.must("topic", "reassign", TOPIC, "--cancel")


def drain(operator: Operator) -> None:
    node = operator.rng.choice(BROKERS)
    operator.must("cluster", "drain", node, "--no-wait")
    if operator.rng.randrange(3):
        operator.must("cluster", "drain", node)
        operator.await_value(f"replicas on {node}", lambda: any(node in it for it in operator.replicas(TOPIC)), False)
    operator.must("cluster", "drain", node, "--undo")
    operator.must("cluster", "rebalance")


def remove_and_add(operator: Operator) -> None:
    """Removes the spare broker, and adds it again with its data or with an empty disk."""
    operator.remove_spare()
    if operator.rng.randrange(2):
        shutil.rmtree(operator.cluster.data(SPARE))
    operator.start(SPARE)
    operator.await_health()
    operator.must("cluster", "rebalance")


def move_vote(operator: Operator) -> None:
    node = operator.rng.choice(NODES)
    for gains, loses in ((SPARE, node), (node, SPARE)):
        operator.must("cluster", "quorum", "--add", gains, unless="votes already")
        operator.must("cluster", "quorum", "--remove", loses, unless="does not vote")
        operator.await_value("the voters", operator.voters, [it for it in BROKERS if it != loses])
        operator.random_pause()


def add_partitions(operator: Operator) -> None:
    for topic in (TOPIC, SIDE_TOPIC):
        count = len(operator.partitions(topic)) + 1
        operator.must("topic", "alter", topic, "-p", count, unless="already has")
        operator.await_value(f"the partitions of {topic}", lambda: len(operator.partitions(topic)), count)


def recreate(operator: Operator) -> None:
    last = max(it["leader_epoch"] for it in operator.partitions(SIDE_TOPIC))
    operator.must("topic", "delete", SIDE_TOPIC, unless="no topic")
    operator.create_side_topic()
    operator.await_health()
    if (first := min(it["leader_epoch"] for it in operator.partitions(SIDE_TOPIC))) <= last:
        operator.cluster.violations.append(f"{SIDE_TOPIC} had leader epoch {last}, and was created again with {first}")
    operator.write()


def configure(operator: Operator) -> None:
    """Sets `min.insync.replicas` and unsets it; all nodes show the same value after each step."""

    def shown() -> set[str]:
        get = ("config", "get", "--topic", SIDE_TOPIC, MIN_IN_SYNC)
        return {operator.must(*get, via=node).splitlines()[-1].split()[1] for node in BROKERS}

    scope = operator.rng.choice((["--brokers"], ["--topic", SIDE_TOPIC]))
    operator.must("config", "set", *scope, f"{MIN_IN_SYNC}=3")
    operator.await_value(MIN_IN_SYNC, shown, {"3"})
    operator.write()
    operator.must("config", "unset", *scope, MIN_IN_SYNC)
    operator.await_value(MIN_IN_SYNC, shown, {"2"})


def change_timeouts(operator: Operator) -> None:
    cluster = operator.cluster
    present = cluster.settings[SPARE].get(SESSION_TIMEOUT, 2000)
    timeout = operator.rng.choice([it for it in SESSION_TIMEOUTS_MS if it != present])
    before = list(map(cluster.times_fenced, BROKERS))
    for node in operator.rng.sample(BROKERS, len(BROKERS)):
        cluster.settings[node][SESSION_TIMEOUT] = timeout
        operator.restart(node)
    operator.expect("times that each running node was fenced", list(map(cluster.times_fenced, BROKERS)), before)


def replace_disk(operator: Operator) -> None:
    node = operator.rng.choice(BROKERS)
    operator.cluster.kill(node)
    shutil.rmtree(operator.cluster.data(node))
    operator.start(node)


def restore_disk(operator: Operator) -> None:
    """Starts a node on a snapshot that was taken while it ran, and that lacks acknowledged records."""
    cluster, node = operator.cluster, operator.rng.choice(BROKERS)
    data, copy = cluster.data(node), cluster.scratch / "snapshot"
    cluster.send(node, signal.SIGSTOP)
    # A write that was submitted before the stop can still create or remove a file.
    holds_within(lambda: not subprocess.run(["cp", "-aT", "--sparse=always", data, copy]).returncode, TIMEOUT_SECONDS)
    cluster.send(node, signal.SIGCONT)
    operator.await_health()
    operator.write()
    operator.random_pause(1)
    operator.rng.choice((cluster.kill, cluster.terminate))(node)
    shutil.rmtree(data)
    subprocess.run(["mv", copy, data], check=True)
    operator.start(node)


def change_address(operator: Operator) -> None:
    """Moves the cluster listener. The other nodes learn a voter's new address at their next restart."""
    node = operator.rng.choice(BROKERS)
    operator.cluster.machine.move(node, "nodes")
    operator.restart(node)
    for other in BROKERS:
        if other != node and node != SPARE:
            operator.restart(other)


def recover_quorum(operator: Operator) -> None:
    """Makes the controller, which has all metadata, the only voter. The other voters return with their data."""
    cluster, survivor = operator.cluster, operator.json("cluster", "quorum")["controller"]
    others = [node for node in NODES if node != survivor]
    for node in (*others, survivor):
        cluster.kill(node)
    done = operator.execute("recover-quorum", "--config", cluster.file(survivor, "toml"), "--accept-data-loss")
    if done.returncode:
        raise Unavailable(f"recover-quorum fails: {done.stderr}")
    for node in (survivor, *others):
        operator.start(node)


OPERATIONS: dict[str, Callable[[Operator], None]] = {
    "reassign": reassign,
    "away-and-back": away_and_back,
    "reassign-twice": reassign_twice,
    "cancel": cancel,
    "drain": drain,
    "remove-and-add": remove_and_add,
    "move-vote": move_vote,
    "add-partitions": add_partitions,
    "recreate": recreate,
    "configure": configure,
    "timeouts": change_timeouts,
    "replace-disk": replace_disk,
    "restore-disk": restore_disk,
    "address": change_address,
    "recover-quorum": recover_quorum,
}


def draw(seed: int, count: int, names: list[str]) -> list[Operation]:
    """Cycles through all kinds, in an order that the seed determines."""
    rng = random.Random(seed)
    operations: list[Operation] = []
    while names and len(operations) < count:
        operations += [Operation(name, rng.randrange(1 << 32)) for name in rng.sample(names, len(names))]
    return operations[:count]
