"""Fault injection. Each fault is a context manager that heals it on exit. The seed determines the sequence."""

import math
import random
import signal
from collections.abc import Callable, Iterable, Iterator
from contextlib import AbstractContextManager, contextmanager
from dataclasses import dataclass, replace

from cluster import Cluster
from machine import NODES, SPARE, Hosts
from slow_clients import slow_clients
from stopped_thread import stopped_thread
from traffic import PARTITIONS

# The fractions of faults that come in pairs, and that target a partition leader.
PAIRS, LEADERS = 0.2, 0.6
# The fraction of faults that repeat before the cluster has recovered, and the maximum number of rounds.
REPEATED, ROUNDS_MAX = 0.25, 4
# The fraction of the other faults that target a dedicated controller, if there are any.
ON_CONTROLLERS = 0.7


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


@contextmanager
def crash_and_swap(cluster: Cluster, node: int, _: random.Random) -> Iterator[None]:
    """Makes the other release recover from this one's journal."""
    cluster.kill(node)
    cluster.swap(node)
    cluster.start(node)
    yield


def hosts(cluster: Cluster) -> Hosts:
    assert isinstance(cluster.machine, Hosts), "on loopback, only faults of processes are drawn"
    return cluster.machine


def members(cluster: Cluster) -> list[int]:
    return [node for node in cluster.machine.nodes if node != SPARE]


def others(node: int, among: Iterable[int] = NODES) -> list[int]:
    return [other for other in among if other != node]


@contextmanager
def cut(cluster: Cluster, node: int, rng: random.Random) -> Iterator[None]:
    """Isolates the node from the other nodes and, half of the time, from the clients too."""
    far = others(node, members(cluster)) + [0] * rng.randrange(2)
    pairs = [(node, host) for host in far] + [(host, node) for host in far]
    hosts(cluster).cut(pairs)
    yield
    hosts(cluster).join(pairs)


@contextmanager
def one_way(cluster: Cluster, node: int, rng: random.Random) -> Iterator[None]:
    """Drops either the node's packets to the other nodes, or theirs to it."""
    pairs = [(node, other) for other in others(node, members(cluster))]
    if rng.randrange(2):
        pairs = [(other, node) for _, other in pairs]
    hosts(cluster).cut(pairs)
    yield
    hosts(cluster).join(pairs)


@contextmanager
def slow(cluster: Cluster, node: int, rng: random.Random) -> Iterator[None]:
    hosts(cluster).slow_down(node, rng.uniform(0.01, 0.3), rng.uniform(0, 0.1), rng.randrange(1 << 32))
    yield
    hosts(cluster).speed_up(node)


@contextmanager
def blocked_port(cluster: Cluster, node: int, _: random.Random) -> Iterator[None]:
    """Blocks the port for other nodes. The node can still connect to them."""
    port = hosts(cluster).ports[node, "nodes"]
    hosts(cluster).block(node, port)
    yield
    hosts(cluster).unblock(node, port)


@contextmanager
def hung_shard(cluster: Cluster, node: int, rng: random.Random) -> Iterator[None]:
    with stopped_thread(cluster.processes[node].pid, f"shard-{rng.randrange(cluster.cores)}"):
        yield


@contextmanager
def hung_disk(cluster: Cluster, node: int, _: random.Random) -> Iterator[None]:
    hosts(cluster).stall(node, math.inf)
    yield
    hosts(cluster).stall(node, 0)


@contextmanager
def slow_disk(cluster: Cluster, node: int, rng: random.Random) -> Iterator[None]:
    hosts(cluster).stall(node, rng.uniform(1, 4))
    yield
    hosts(cluster).stall(node, 0)


@contextmanager
def congestion(cluster: Cluster, node: int, _: random.Random) -> Iterator[None]:
    with slow_clients(cluster.bootstrap, cluster.machine.address(node, "clients")):
        yield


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
    with without_power(cluster, members(cluster)):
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
    # Whether the fault lasts until the cluster has shown that it serves in spite of it.
    is_lasting: bool = False
    # Whether the node may exit, so that a restart can help.
    may_exit: bool = False


KINDS = {
    "kill": Kind(kill, "process"),
    "pause": Kind(pause, "process"),
    "stop": Kind(stop, "process"),
    "swap": Kind(swap, "two releases"),
    "crash-swap": Kind(crash_and_swap, "two releases"),
    "cut": Kind(cut, "network"),
    "one-way": Kind(one_way, "network"),
    "slow": Kind(slow, "network"),
    "full": Kind(full, "disk"),
    "power": Kind(power, "disk"),
    "power-all": Kind(power_all, "disk"),
    "isolated": Kind(cut, "network", is_lasting=True),
    "lasting-one-way": Kind(one_way, "network", is_lasting=True),
    "blocked-port": Kind(blocked_port, "network", is_lasting=True),
    "hung-shard": Kind(hung_shard, "thread", is_lasting=True, may_exit=True),
    "hung-disk": Kind(hung_disk, "disk", is_lasting=True, may_exit=True),
    "slow-disk": Kind(slow_disk, "disk", is_lasting=True),
    "slow-clients": Kind(congestion, "process", is_lasting=True),
}
STALLING = ("hung-disk", "slow-disk")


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
    def is_lasting(self) -> bool:
        return any(KINDS[name].is_lasting for name, _ in self.parts)

    @property
    def kind(self) -> str:
        return "+".join(sorted(name for name, _ in self.parts))

    def __str__(self) -> str:
        parts = " and ".join(f"{name} {'' if name == 'power-all' else node}".strip() for name, node in self.parts)
        return parts if self.rounds == 1 else f"{parts}, {self.rounds} times"


def roll() -> list[Fault]:
    """Returns a rolling upgrade, a downgrade and a second upgrade, and then the last two again after crashes."""
    names = ("swap", "swap", "swap", "crash-swap", "crash-swap")
    return [Fault(((name, node),), 0, 0) for name in names for node in NODES]


def draw(seed: int, count: int, names: list[str], seconds_max: float, controllers: tuple[int, ...]) -> list[Fault]:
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
        # The cluster only has to serve during a lasting fault if its other nodes are healthy.
        is_lasting = KINDS[parts[0][0]].is_lasting
        second = [name for name in second if not is_lasting and not KINDS[name].is_lasting]
        if parts[0][0] != "power-all" and second and rng.random() < PAIRS:
            parts.append((rng.choice(second), rng.choice(others(parts[0][1]))))
        leader_of = rng.randrange(PARTITIONS) if rng.random() < LEADERS else None
        rounds = rng.randint(2, ROUNDS_MAX) if rng.random() < REPEATED and not is_lasting else 1
        # Nothing replaces a sole controller, and a controller has no clients.
        may_move = leader_of is None and parts[0][0] != "slow-clients" and len(controllers) >= (3 if is_lasting else 1)
        if may_move and rng.random() < ON_CONTROLLERS:
            parts[0] = (parts[0][0], rng.choice(controllers))
        seconds = rng.uniform(0, seconds_max)
        faults.append(Fault(tuple(parts), seconds, rng.randrange(1 << 32), leader_of, rounds))
    return faults
