"""The faults: each begins, lasts as long as its context, and is healed. Which come when depends on the seed alone."""

import random
import signal
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager
from dataclasses import dataclass, replace

from cluster import Cluster
from machine import NODES, Hosts
from traffic import PARTITIONS

# The part of the faults that are two at a time, and that meet the leader of a partition.
PAIRS, LEADERS = 0.2, 0.6
# The part of the faults that come so many times, before the cluster has recovered.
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
def cut(cluster: Cluster, node: int, chance: random.Random) -> Iterator[None]:
    """The node reaches no other and none reaches it. Half of the time, clients still do."""
    far = others(node) + [0] * chance.randrange(2)
    pairs = [(node, host) for host in far] + [(host, node) for host in far]
    hosts(cluster).cut(pairs)
    yield
    hosts(cluster).join(pairs)


@contextmanager
def one_way(cluster: Cluster, node: int, chance: random.Random) -> Iterator[None]:
    """The others do not hear the node, or it does not hear them."""
    pairs = [(node, other) for other in others(node)]
    if chance.randrange(2):
        pairs = [(other, node) for other in others(node)]
    hosts(cluster).cut(pairs)
    yield
    hosts(cluster).join(pairs)


@contextmanager
def slow(cluster: Cluster, node: int, chance: random.Random) -> Iterator[None]:
    hosts(cluster).slow_down(node, chance.uniform(0.01, 0.3), chance.uniform(0, 0.1), chance.randrange(1 << 32))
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
    # The processes end first: none may see its disk fail and tell others of it.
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
    # What the machine must be able to do.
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
    """One or two kinds at a time, each of another node."""

    parts: tuple[tuple[str, int], ...]
    seconds: float
    seed: int
    # Which partition's leader the first one meets. Else nodes that lead nothing would get most of the faults.
    leader_of: int | None = None
    rounds: int = 1

    def aimed(self, leader: int) -> "Fault":
        """The same fault with the nodes in turn, so that the first one meets the leader."""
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
    """One node after the other gets the other release; all get the first one back, and then the other one for good."""
    return [Fault((("swap", node),), 0, 0) for _ in range(3) for node in NODES]


def draw(seed: int, count: int, names: list[str], seconds_max: float) -> list[Fault]:
    """All kinds in turn, in an order, on nodes and for times that the seed determines."""
    chance = random.Random(seed)
    faults: list[Fault] = []
    waiting: list[str] = []
    while len(faults) < count:
        if not waiting:
            waiting = chance.sample(names, len(names))
        parts = [(waiting.pop(), chance.choice(NODES))]
        # At most one node at a time is without its disk.
        second = [name for name in names if "disk" not in (KINDS[name].needs, KINDS[parts[0][0]].needs)]
        if parts[0][0] != "power-all" and second and chance.random() < PAIRS:
            parts.append((chance.choice(second), chance.choice(others(parts[0][1]))))
        leader_of = chance.randrange(PARTITIONS) if chance.random() < LEADERS else None
        rounds = chance.randint(2, ROUNDS_MAX) if chance.random() < REPEATED else 1
        seconds = chance.uniform(0, seconds_max)
        faults.append(Fault(tuple(parts), seconds, chance.randrange(1 << 32), leader_of, rounds))
    return faults
