"""Fault injection. Each fault is a context manager that heals it on exit. The seed determines the sequence."""

import random
import signal
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager
from dataclasses import dataclass, replace

from cluster import Cluster
from machine import NODES, Hosts
from traffic import PARTITIONS

# The fractions of faults that come in pairs, and that target a partition leader.
PAIRS, LEADERS = 0.2, 0.6
# The fraction of faults that repeat before the cluster has recovered, and the maximum number of rounds.
REPEATED, ROUNDS_MAX = 0.25, 4


@contextmanager
def kill(cluster: Cluster, node: int, _: random.Random) -> Iterator[None]:
    cluster.kill(node)
    yield
    cluster.start(node)


@contextmanager
def pause(cluster: Cluster, node: int, _: random.Random) -> Iterator[None]:
    cluster.send(node, signal.SIGSTOP)
    yield
    cluster.send(node, signal.SIGCONT)


@contextmanager
def stop(cluster: Cluster, node: int, _: random.Random) -> Iterator[None]:
    cluster.terminate(node)
    yield
    cluster.start(node)


@contextmanager
def swap(cluster: Cluster, node: int, _: random.Random) -> Iterator[None]:
    cluster.terminate(node)
    cluster.swap(node)
    cluster.start(node)
    yield


def hosts(cluster: Cluster) -> Hosts:
    assert isinstance(cluster.machine, Hosts), "on loopback, only faults of processes are drawn"
    return cluster.machine


def others(node: int) -> list[int]:
    return [other for other in NODES if other != node]


@contextmanager
def cut(cluster: Cluster, node: int, rng: random.Random) -> Iterator[None]:
    """Isolates the node from the other nodes and, half of the time, from the clients too."""
    far = others(node) + [0] * rng.randrange(2)
    pairs = [(node, host) for host in far] + [(host, node) for host in far]
    hosts(cluster).cut(pairs)
    yield
    hosts(cluster).join(pairs)


@contextmanager
def one_way(cluster: Cluster, node: int, rng: random.Random) -> Iterator[None]:
    """Drops either the node's packets to the other nodes, or theirs to it."""
    pairs = [(node, other) for other in others(node)]
    if rng.randrange(2):
        pairs = [(other, node) for other in others(node)]
    hosts(cluster).cut(pairs)
    yield
    hosts(cluster).join(pairs)


@contextmanager
def slow(cluster: Cluster, node: int, rng: random.Random) -> Iterator[None]:
    hosts(cluster).slow_down(node, rng.uniform(0.01, 0.3), rng.uniform(0, 0.1), rng.randrange(1 << 32))
    yield
    hosts(cluster).speed_up(node)


@contextmanager
def full(cluster: Cluster, node: int, _: random.Random) -> Iterator[None]:
    hosts(cluster).fill(node)
    yield
    hosts(cluster).empty(node)


@contextmanager
def power(cluster: Cluster, node: int, _: random.Random) -> Iterator[None]:
    with without_power(cluster, [node]):
        yield


@contextmanager
def power_all(cluster: Cluster, _: int, __: random.Random) -> Iterator[None]:
    with without_power(cluster, [*NODES]):
        yield


@contextmanager
def without_power(cluster: Cluster, nodes: list[int]) -> Iterator[None]:
    # Kill the processes first, so that none sees its disk fail and reports that to the others.
    for node in nodes:
        cluster.send(node, signal.SIGKILL)
    for node in nodes:
        cluster.processes[node].wait()
        hosts(cluster).lose_power(node)
    yield
    for node in nodes:
        hosts(cluster).return_power(node)
        cluster.start(node)


@dataclass(frozen=True)
class Kind:
    begin: Callable[[Cluster, int, random.Random], AbstractContextManager[None]]
    # The capability that the machine must have.
    needs: str


KINDS = {
    "kill": Kind(kill, "process"),
    "pause": Kind(pause, "process"),
    "stop": Kind(stop, "process"),
    "swap": Kind(swap, "two releases"),
    "cut": Kind(cut, "network"),
    "one-way": Kind(one_way, "network"),
    "slow": Kind(slow, "network"),
    "full": Kind(full, "disk"),
    "power": Kind(power, "disk"),
    "power-all": Kind(power_all, "disk"),
}


@dataclass(frozen=True)
class Fault:
    """One or two simultaneous kinds of fault, each on a different node."""

    parts: tuple[tuple[str, int], ...]
    seconds: float
    seed: int
    # The partition whose leader the first part targets. Otherwise, most faults would hit nodes that lead nothing.
    leader_of: int | None = None
    rounds: int = 1

    def targeting(self, leader: int) -> "Fault":
        """Returns the same fault with the nodes rotated, so that the first part hits the leader."""
        turn = leader - self.parts[0][1]
        parts = tuple((name, (node + turn - 1) % len(NODES) + 1) for name, node in self.parts)
        return replace(self, parts=parts)

    @property
    def kind(self) -> str:
        return "+".join(sorted(name for name, _ in self.parts))

    def __str__(self) -> str:
        parts = " and ".join(f"{name} {'' if name == 'power-all' else node}".strip() for name, node in self.parts)
        return parts if self.rounds == 1 else f"{parts}, {self.rounds} times"


def roll() -> list[Fault]:
    """Returns a rolling upgrade, a rolling downgrade and a second upgrade."""
    return [Fault((("swap", node),), 0, 0) for _ in range(3) for node in NODES]


def draw(seed: int, count: int, names: list[str], seconds_max: float) -> list[Fault]:
    """Cycles through all kinds. The seed determines their order, nodes and durations."""
    rng = random.Random(seed)
    faults: list[Fault] = []
    waiting: list[str] = []
    while len(faults) < count:
        if not waiting:
            waiting = rng.sample(names, len(names))
        parts = [(waiting.pop(), rng.choice(NODES))]
        # Disk faults are never paired, so at most one node at a time is without its disk.
        second = [name for name in names if "disk" not in (KINDS[name].needs, KINDS[parts[0][0]].needs)]
        if parts[0][0] != "power-all" and second and rng.random() < PAIRS:
            parts.append((rng.choice(second), rng.choice(others(parts[0][1]))))
        leader_of = rng.randrange(PARTITIONS) if rng.random() < LEADERS else None
        rounds = rng.randint(2, ROUNDS_MAX) if rng.random() < REPEATED else 1
        seconds = rng.uniform(0, seconds_max)
        faults.append(Fault(tuple(parts), seconds, rng.randrange(1 << 32), leader_of, rounds))
    return faults
