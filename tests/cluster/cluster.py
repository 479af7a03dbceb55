"""The nodes under test: their processes, configurations and logs."""

import signal
import subprocess
import time
from pathlib import Path

from machine import NODES, Hosts, Loopback

START_SECONDS, STOP_SECONDS_MAX = 1, 30


class Cluster:
    def __init__(self, binaries: list[Path], machine: Hosts | Loopback, scratch: Path, cores: int) -> None:
        """All nodes begin with the first binary; `swap` gives a node the other one."""
        self.machine, self.scratch = machine, scratch
        self.binaries = {node: binaries for node in NODES}
        self.processes: dict[int, subprocess.Popen[bytes]] = {}
        self.started: dict[int, float] = {}
        # What the nodes did that no node may do.
        self.wrong: list[str] = []
        secret = scratch / "secret"
        secret.write_text("of this test\n")
        voters = ",".join(f"{node}@{machine.address(node, 'nodes')}" for node in NODES)
        for node in NODES:
            machine.data(node).mkdir(exist_ok=True)
            lines = {
                "node.id": node,
                "data.dir": machine.data(node) / "data",
                "listen": machine.address(node, "clients"),
                "admin.listen": machine.address(node, "admin"),
                "quorum.voters": voters,
                "cluster.secret.file": secret,
                "cores": cores,
                # Small, so that segments are closed often, and a full disk is felt.
                "log.segment.bytes": "1MiB",
                "disk.reserve.bytes": "1MiB",
                "offsets.topic.num.partitions": 3,
                "offsets.topic.replication.factor": 3,
            }
            text = "".join(f'{key} = "{value}"\n' for key, value in lines.items())
            self.file(node, "toml").write_text(text)

    @property
    def bootstrap(self) -> str:
        return ",".join(self.machine.address(node, "clients") for node in NODES)

    def file(self, node: int, suffix: str) -> Path:
        return self.scratch / f"node{node}.{suffix}"

    def start(self, node: int) -> None:
        # A node must not outlive the test.
        words = [*self.machine.inside(node), "setpriv", "--pdeathsig", "KILL"]
        words += [str(self.binaries[node][0]), "serve", "--config", str(self.file(node, "toml"))]
        self.started[node] = time.monotonic()
        with open(self.file(node, "log"), "ab") as log:
            self.processes[node] = subprocess.Popen(words, stdout=log, stderr=log)

    def swap(self, node: int) -> None:
        """Has a node that does not run start with the other binary."""
        self.binaries[node] = self.binaries[node][::-1]

    def kill(self, node: int) -> None:
        self.note_ended(node)
        self.processes[node].kill()
        self.processes[node].wait()

    def send(self, node: int, number: signal.Signals) -> None:
        self.processes[node].send_signal(number)

    def terminate(self, node: int) -> float:
        """Ends a node in order; returns the seconds that it took."""
        self.note_ended(node)
        began = time.monotonic()
        self.processes[node].terminate()
        try:
            code = self.processes[node].wait(STOP_SECONDS_MAX)
            # At first it is not yet the node, but what starts it.
            is_new = began - self.started[node] < START_SECONDS
            if code and not (is_new and code == -signal.SIGTERM):
                self.wrong.append(f"node {node}: exit code {code} after SIGTERM")
        except subprocess.TimeoutExpired:
            self.wrong.append(f"node {node} still runs {STOP_SECONDS_MAX} s after SIGTERM")
            self.kill(node)
        return time.monotonic() - began

    def note_ended(self, node: int) -> bool:
        """Whether a node ended by itself, which is wrong."""
        code = self.processes[node].poll()
        if code is not None:
            self.wrong.append(f"node {node} ended by itself with code {code}: {self.last_words(node)}")
        return code is not None

    def last_words(self, node: int) -> str:
        lines = self.file(node, "log").read_text(errors="replace").splitlines()
        return "".join(f"\n    | {line}" for line in lines[-8:])
