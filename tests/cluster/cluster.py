"""The nodes under test: their processes, configurations and logs."""

import re
import signal
import subprocess
import time
from pathlib import Path

from launcher import Node
from machine import CONTROLLERS, NODES, Hosts, Loopback

START_SECONDS, STOP_SECONDS_MAX = 1, 30


class Unavailable(Exception):
    """The cluster is unavailable, so the test cannot continue."""


class Cluster:
    def __init__(self, binaries: list[Path], machine: Hosts | Loopback, scratch: Path, cores: int) -> None:
        """All nodes start with the first binary. `swap` switches a node to the other one."""
        self.machine, self.scratch, self.cores = machine, scratch, cores
        self.controllers = [node for node in machine.nodes if node in CONTROLLERS]
        self.binaries = {node: binaries for node in machine.nodes}
        self.processes: dict[int, Node] = {}
        self.started: dict[int, float] = {}
        # Violations observed in the nodes' behaviour.
        self.violations: list[str] = []
        # Further settings of every node.
        self.common: dict[str, object] = {}
        # Per-node settings that override the common ones.
        self.settings: dict[int, dict[str, object]] = {node: {} for node in machine.nodes}
        (scratch / "secret").touch(0o600)
        (scratch / "secret").write_text("the secret that the nodes of this test share\n")
        for node in machine.nodes:
            machine.data(node).mkdir(exist_ok=True)

    def configure(self, node: int) -> None:
        machine, voters = self.machine, self.controllers or NODES
        lines = {
            "node.id": node,
            "data.dir": self.data(node),
            "listen": machine.address(node, "clients"),
            "admin.listen": machine.address(node, "admin"),
            "cluster.listen": machine.address(node, "nodes"),
            "quorum.voters": ",".join(f"{voter}@{machine.address(voter, 'nodes')}" for voter in voters),
            "cluster.secret.file": self.scratch / "secret",
            "cores": self.cores,
            # Small values, so that segments roll often and a full disk has an effect.
            "log.segment.bytes": "1MiB",
            "disk.reserve.bytes": "1MiB",
            "offsets.topic.num.partitions": 3,
            "offsets.topic.replication.factor": 3,
        }
        lines |= self.common | self.settings[node]
        if node in self.controllers:
            lines["process.roles"] = "controller"
            del lines["listen"]
        self.file(node, "toml").write_text("".join(f'{key} = "{value}"\n' for key, value in lines.items()))

    def data(self, node: int) -> Path:
        return self.machine.data(node) / "data"

    @property
    def bootstrap(self) -> str:
        return ",".join(self.machine.address(node, "clients") for node in NODES)

    def file(self, node: int, suffix: str) -> Path:
        return self.scratch / f"node{node}.{suffix}"

    def start(self, node: int) -> None:
        self.configure(node)
        self.started[node] = time.monotonic()
        binary, log, config = self.binaries[node][0], self.file(node, "log"), self.file(node, "toml")
        self.processes[node] = Node(binary, log, config, prefix=self.machine.inside(node))

    def swap(self, node: int) -> None:
        """Makes a stopped node use the other binary at its next start."""
        self.binaries[node] = self.binaries[node][::-1]

    def restart_if_exited(self, node: int) -> None:
        """Acts as a service manager for a node that was allowed to give up."""
        if self.processes[node].poll() is not None:
            self.start(node)

    def kill(self, node: int) -> None:
        self.check_exited(node)
        self.processes[node].end()

    def send(self, node: int, number: signal.Signals) -> None:
        self.processes[node].send_signal(number)

    def terminate(self, node: int) -> float:
        """Shuts a node down cleanly, and returns the time taken in seconds."""
        self.check_exited(node)
        began = time.monotonic()
        self.processes[node].terminate()
        try:
            code = self.processes[node].wait(STOP_SECONDS_MAX)
            # Just after the start, the process is still the wrapper, which SIGTERM simply kills.
            is_new = began - self.started[node] < START_SECONDS
            if code and not (is_new and code == -signal.SIGTERM):
                self.violations.append(f"node {node}: exit code {code} after SIGTERM")
        except subprocess.TimeoutExpired:
            self.violations.append(f"node {node} still runs {STOP_SECONDS_MAX} s after SIGTERM")
            self.kill(node)
        return time.monotonic() - began

    def check_exited(self, node: int) -> bool:
        """Returns whether a node exited unexpectedly, and records that as a violation."""
        code = self.processes[node].poll()
        if code is not None:
            self.violations.append(f"node {node} ended by itself with code {code}: {self.log_tail(node)}")
        return code is not None

    def log(self, node: int) -> str:
        return self.file(node, "log").read_text(errors="replace")

    def times_fenced(self, node: int) -> int:
        """Counts how often a controller has fenced the node because its session expired."""
        line = re.compile(rf"a broker was silent.* node={node}$", re.MULTILINE)
        return sum(len(line.findall(self.log(controller))) for controller in self.started)

    def log_tail(self, node: int) -> str:
        lines = self.log(node).splitlines()
        return "".join(f"\n    | {line}" for line in lines[-8:])
