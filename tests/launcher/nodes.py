"""The ways to run riverrun: `dev`, one `serve`, and a cluster of them on loopback."""

import itertools
import os
import re
import select
import signal
import subprocess
import time
from collections.abc import Callable, Mapping
from contextlib import ExitStack, suppress
from pathlib import Path
from typing import Any

from .commands import Commands
from .ports import HOST, reserve_address
from .process import Process, log_tail
from .waiting import SECONDS, Failed, holds_within

# The settings with which topics survive the loss of one of three nodes.
REPLICATED: Mapping[str, object] = {"default.replication.factor": 3, "min.insync.replicas": 2}
# The last line of the banner of `dev`. Its group has the addresses of the nodes, without a protocol.
BANNER_END = re.compile(r"^listening on (?:\w+://)?(\S+)\n", re.MULTILINE)


class Dev(Process, Commands):
    """`riverrun dev`. It listens once it is constructed, but a single node may still be replaying its journal."""

    def __init__(
        self,
        riverrun: Path | str,
        data: Path | str,
        log: Path,
        *flags: object,
        nodes: int = 1,
        listen: str | None = f"{HOST}:0",
        **options: Any,
    ) -> None:
        """With `listen=None`, the flags must set the address. `options` are those of `Process`."""
        self.riverrun, self._has_children = riverrun, nodes > 1
        command = [riverrun, "dev", "--data", data, *(["--listen", listen] if listen else []), *flags]
        if self._has_children:
            command += ["--nodes", nodes]
            # The nodes would survive SIGKILL, which their parent cannot forward.
            options["orphan_signal"] = signal.SIGTERM
        super().__init__(command, log, stdout=subprocess.PIPE, **options)
        try:
            banner, addresses = self._read_banner()
            if len(addresses) != nodes:
                raise self.failure(f"only {len(addresses)} of {nodes} nodes have started")
        except BaseException:
            self.__exit__(None, None, None)
            raise
        # The address of the first node.
        self.bootstrap = addresses[0]
        # The URLs of the nodes' admin ports.
        self.admins: list[str] = re.findall(r"admin (https?://[^\s,]+)", banner)

    def _read_banner(self) -> tuple[str, list[str]]:
        """Reads from a pipe instead of polling a file, because a benchmark measures the time of the start."""
        assert self.stdout
        banner, deadline = "", time.monotonic() + SECONDS
        while not (end := BANNER_END.search(banner)):
            if not select.select([self.stdout], [], [], max(0, deadline - time.monotonic()))[0]:
                raise self.failure(f"the node does not listen within {SECONDS} s")
            if not (more := os.read(self.stdout.fileno(), 4096)):
                raise self.failure(f"the node has exited with code {self.wait(SECONDS)} before it listened")
            banner += more.decode(errors="replace")
        return banner, end[1].split(",")

    def end(self) -> None:
        if self._has_children:
            # A second signal makes it kill its nodes. Two equal signals could be merged into one.
            self.send_signal(signal.SIGTERM)
            self.send_signal(signal.SIGINT)
            with suppress(subprocess.TimeoutExpired):
                self.wait(SECONDS)
        super().end()


class Node(Process):
    """`riverrun serve`. The constructor does not wait, because a node of a cluster needs the others to become ready."""

    def __init__(
        self,
        riverrun: Path | str,
        log: Path,
        config: Path | str | None = None,
        settings: Mapping[str, object] | None = None,
        **options: Any,
    ) -> None:
        """`settings` override the file `config`. `options` are those of `Process`."""
        command = [riverrun, "serve", *(["--config", config] if config else [])]
        command += [f"--set={key}={value}" for key, value in (settings or {}).items()]
        super().__init__(command, log, **options)

    def await_ready(self, seconds: float = SECONDS) -> None:
        self.until(lambda: " ready" in self.output(), "the node is ready", seconds, pause=0.02)


class Nodes(Commands):
    """A standalone node or a cluster, whose nodes keep their addresses and data when they are restarted.

    The nodes are numbered from 1. As a context manager, it kills them at the end of the block, and shows their logs if
    the block has failed.
    """

    def __init__(
        self,
        riverrun: Path | str,
        scratch: Path,
        count: int,
        settings: Mapping[str, object],
        *,
        protocol: str = "PLAINTEXT",
        **options: Any,
    ) -> None:
        """Prepares the nodes, but does not start them. `options` are those of `Process`."""
        self.riverrun, self.scratch, self.count = riverrun, scratch, count
        self._scheme = "" if protocol == "PLAINTEXT" else f"{protocol}://"
        self._options, self._stack = options, ExitStack()
        self.client_environment = options.get("env")
        self.addresses = {node: reserve_address(self._stack) for node in range(1, count + 1)}
        self.bootstrap = ",".join(self.addresses.values())
        # The nodes share the machine with each other and with their clients.
        self._settings: dict[str, object] = {"cores": 1, "shards.pinned": "false", **settings}
        scratch.mkdir(exist_ok=True)
        # Earlier releases require a file.
        (scratch / "node.toml").touch()
        if count > 1:
            secret = scratch / "secret"
            secret.touch(0o600)
            secret.write_text(os.urandom(32).hex())
            voters = ",".join(f"{node}@{reserve_address(self._stack)}" for node in self.addresses)
            self._settings |= {"quorum.voters": voters, "cluster.secret.file": secret}
        self.processes: dict[int, Node] = {}
        self._victims = itertools.cycle(self.addresses)

    def data(self, node: int) -> Path:
        return self.scratch / str(node)

    def start(self, node: int, binary: Path | str | None = None) -> None:
        """Starts a node, from `binary` if that is given. Client commands always use `riverrun`."""
        if node in self.processes and self.processes[node].poll() is None:
            raise Failed(f"node {node} is already running")
        own = {"node.id": node, "listen": self._scheme + self.addresses[node], "data.dir": self.data(node)}
        config, log = self.scratch / "node.toml", self.scratch / f"{node}.log"
        self.processes[node] = Node(binary or self.riverrun, log, config, own | self._settings, **self._options)

    def start_all(self, binary: Path | str | None = None) -> None:
        for node in self.addresses:
            self.start(node, binary)

    def check_alive(self) -> None:
        for process in self.processes.values():
            process.check_alive()

    def until(self, condition: Callable[[], object], what: str) -> None:
        """Waits for a condition, and fails as soon as a node exits."""

        def holds() -> object:
            self.check_alive()
            return condition()

        if not holds_within(holds, SECONDS, pause=0.1):
            logs = "".join(f"\n{it.log} ends with:{log_tail(it.log)}" for it in self.processes.values())
            raise Failed(f"{what}: not within {SECONDS} s{logs}")

    def await_health(self) -> None:
        self.until(lambda: self.is_healthy(len(self.processes)), "the cluster is healthy")

    def kill(self, node: int) -> None:
        self.processes[node].end()

    def kill_all(self) -> None:
        for node in self.processes:
            self.kill(node)

    def crash(self) -> None:
        """Kills the next node in turn, starts it again, and waits until it has caught up."""
        node = next(self._victims)
        self.check_alive()
        self.kill(node)
        self.start(node)
        self.await_health()

    def restart(self, node: int, binary: Path | str | None = None) -> None:
        """Shuts a node down with SIGTERM, and starts it again without waiting."""
        self.processes[node].terminate()
        self.processes[node].wait(SECONDS)
        self.start(node, binary)

    def __enter__(self) -> "Nodes":
        return self

    def __exit__(self, *failure: Any) -> None:
        with self._stack:
            for process in self.processes.values():
                process.__exit__(*failure)
