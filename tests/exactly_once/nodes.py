"""One or three nodes that a check can kill and restart."""

import itertools
import subprocess
import time

from harness.driver import Failed
from rest import free_port

SECONDS = 180


def until(condition, what, seconds=SECONDS):
    deadline = time.monotonic() + seconds
    while not condition():
        if time.monotonic() > deadline:
            raise Failed(f"{what}: not within {seconds} s")
        time.sleep(0.2)


class Nodes:
    def __init__(self, riverrun, scratch, count, binary=None, secured=None):
        """Starts the nodes from `binary`, if that is given. Commands always use `riverrun`.

        `secured` has the settings of a SASL_SSL listener, and the file of client properties for the commands.
        """
        self.riverrun, self.scratch, self.count = riverrun, scratch, count
        ports = set()
        while len(ports) < 2 * count:
            ports.add(free_port())
        self.addresses = {node: f"127.0.0.1:{ports.pop()}" for node in range(1, count + 1)}
        self.bootstrap = ",".join(self.addresses.values())
        self.settings = ["cores=1", "shards.pinned=false", "offsets.topic.num.partitions=4"]
        self.protocol, self.options = "", []
        if secured:
            self.settings += secured[0]
            self.protocol, self.options = "SASL_SSL://", ["--command-config", secured[1]]
        if count > 1:
            (scratch / "secret").write_text("a secret that the nodes of this test share")
            self.settings += [
                "quorum.voters=" + ",".join(f"{node}@127.0.0.1:{ports.pop()}" for node in self.addresses),
                f"cluster.secret.file={scratch}/secret",
                *("default.replication.factor=3", "min.insync.replicas=2"),
            ]
        self.processes, self.victims = {}, itertools.cycle(self.addresses)
        for node in self.addresses:
            self.start(node, binary)

    def start(self, node, binary=None):
        own = [f"node.id={node}", f"listen={self.protocol}{self.addresses[node]}", f"data.dir={self.scratch}/{node}"]
        (self.scratch / "node.toml").touch()
        command = [binary or self.riverrun, "serve", "--config", self.scratch / "node.toml"]
        command += [word for setting in own + self.settings for word in ("--set", setting)]
        with open(self.scratch / f"{node}.log", "ab") as log:
            self.processes[node] = subprocess.Popen(command, stdout=log, stderr=log)

    def await_health(self):
        def is_healthy():
            self.check_alive()
            return self.run("cluster", "health").returncode == 0

        until(is_healthy, "the cluster is healthy")

    def check_alive(self):
        for node, process in self.processes.items():
            if process.poll() is not None:
                raise Failed(f"node {node} has exited:\n{(self.scratch / f'{node}.log').read_text()[-2000:]}")

    def kill(self, node: int) -> None:
        self.processes[node].kill()
        self.processes[node].wait()

    def crash(self):
        """Kills the next node, restarts it, and waits until it has caught up."""
        node = next(self.victims)
        self.check_alive()
        self.kill(node)
        self.start(node)
        self.await_health()

    def restart(self, node, binary=None):
        self.processes[node].terminate()
        self.processes[node].wait(SECONDS)
        self.start(node, binary)

    def stop(self):
        for process in self.processes.values():
            process.kill()
            process.wait()

    def run(self, *arguments, given=""):
        command = [self.riverrun, *map(str, arguments), "-b", self.bootstrap, *self.options]
        return subprocess.run(command, input=given, capture_output=True, text=True, timeout=SECONDS)

    def run_ok(self, *arguments, given=""):
        ran = self.run(*arguments, given=given)
        if ran.returncode != 0:
            raise Failed(f"riverrun {arguments}: {ran.stderr}")
        return ran.stdout

    def topic(self, name, partitions=1):
        self.run_ok("topic", "create", name, "--partitions", partitions)
        return name

    def committed(self, topic, *options):
        """Returns the values that a `read_committed` consumer sees now."""
        return self.run("consume", topic, "--isolation", "read-committed", "--exit", *options).stdout.splitlines()
