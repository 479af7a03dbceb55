"""Tests the launcher with the binary that RIVERRUN names. tests/exactly_once/run runs them."""

import contextlib
import io
import os
import signal
import socket
import subprocess
import sys
import tempfile
import unittest
from pathlib import Path

from . import Dev, Failed, Nodes, Process, program, reserve_port, until
from .ports import HOST
from .process import is_running

TESTS = Path(__file__).resolve().parents[1]
FUNCTIONS = TESTS / "launcher/functions.sh"
BAD_SETTING = "--set=no.such.key=1"


def is_reserved(port: int) -> bool:
    """Without SO_REUSEADDR, a bind has the same conflicts as the kernel's search for a free port."""
    with socket.socket() as other:
        try:
            other.bind((HOST, port))
        except OSError:
            return True
        return False


def cluster_pids(data: Path) -> list[int]:
    return [int((data / f"{node}/pid").read_text()) for node in (1, 2, 3)]


class LauncherTest(unittest.TestCase):
    def setUp(self) -> None:
        folder = tempfile.TemporaryDirectory(prefix="launcher-")
        self.addCleanup(folder.cleanup)
        self.scratch = Path(folder.name)
        self.data, self.log = self.scratch / "data", self.scratch / "log"

    def bash(self, script: str) -> list[object]:
        """Returns a command that runs a script, in which `dev` starts a node."""
        dev = 'start_node "$log" "$riverrun" dev --cores 1 --listen 127.0.0.1:0 --data "$data" "$@"'
        start = f'set -eu; . "$1"; riverrun=$2 data=$3 log=$4; dev() {{ {dev}; }}'
        return ["bash", "-c", f"{start}; {script}", "bash", FUNCTIONS, program(), self.data, self.log]

    def test_a_port_is_reserved_before_and_after_a_server_listens_on_it(self) -> None:
        port = reserve_port()
        for _ in range(2):
            self.assertTrue(is_reserved(port))
            with self.assertRaises(ConnectionRefusedError):
                socket.create_connection((HOST, port))
            socket.create_server((HOST, port)).close()

    def test_a_failed_start_reports_the_log(self) -> None:
        for nodes in (1, 3):
            with self.assertRaisesRegex(Failed, "no.such.key"):
                Dev(program(), self.data, self.scratch / f"dev-{nodes}.log", BAD_SETTING, nodes=nodes)
        with Nodes(program(), self.scratch, 1, {"no.such.key": 1}) as cluster:
            cluster.start_all()
            with self.assertRaisesRegex(Failed, "no.such.key"):
                cluster.processes[1].await_ready()
        with Process(self.bash(f"dev {BAD_SETTING}"), self.scratch / "shell.log") as shell:
            self.assertEqual(shell.wait(), 1)
            self.assertIn("no.such.key", shell.output())

    def test_the_log_of_an_earlier_start_does_not_count(self) -> None:
        self.log.write_text("earlier\n")
        with Process(["echo", "later"], self.log) as process:
            process.wait()
            self.assertEqual(process.output(), "later\n")

    def test_a_process_that_ignores_sigterm_does_not_stop_cleanly(self) -> None:
        with Process(["sh", "-c", "trap '' TERM; echo ignoring; exec sleep inf"], self.log) as process:
            process.until(lambda: "ignoring" in process.output(), "the trap is set", pause=0.02)
            self.assertEqual(process.stop(0.1), -signal.SIGKILL)
            self.assertFalse(is_running(process.pid))

    def test_a_failed_block_ends_a_dev_cluster_and_shows_its_log(self) -> None:
        with contextlib.redirect_stderr(io.StringIO()) as shown, self.assertRaises(LookupError):
            with Dev(program(), self.data, self.log, nodes=3):
                pids = cluster_pids(self.data)
                raise LookupError
        self.assertEqual([pid for pid in pids if is_running(pid)], [])
        self.assertRegex(shown.getvalue(), r"node \d: ")

    def test_nodes_end_when_their_script_is_killed(self) -> None:
        script = """if True:
            import signal, sys
            from pathlib import Path
            from launcher import Dev, Nodes, program
            scratch = Path(sys.argv[1])
            dev = Dev(program(), scratch / "data", scratch / "dev.log", nodes=3)
            nodes = Nodes(program(), scratch / "nodes", 1, {})
            nodes.start_all()
            nodes.processes[1].await_ready()
            print(dev.pid, nodes.processes[1].pid, flush=True)
            signal.pause()
        """
        command = [sys.executable, "-B", "-c", script, self.scratch]
        environment = os.environ | {"PYTHONPATH": str(TESTS)}
        with Process(command, self.log, stdout=subprocess.PIPE, env=environment) as python:
            assert python.stdout
            pids = [*map(int, python.stdout.readline().split()), *cluster_pids(self.data)]
            self.assertEqual(sum(map(is_running, pids)), 5)
        until(lambda: not any(map(is_running, pids)), "the nodes end", pause=0.02)

    def test_a_killed_shell_leaves_neither_its_node_nor_its_ports(self) -> None:
        script = 'dev; "$riverrun" topic list -b "$address" >&2; reserve_ports 2; echo "$node" "${ports[@]}"; wait'
        with Process(self.bash(script), self.scratch / "shell.log", stdout=subprocess.PIPE) as shell:
            assert shell.stdout
            node, *ports = map(int, shell.stdout.readline().split())
            self.assertTrue(is_running(node))
            self.assertEqual([is_reserved(port) for port in ports], [True, True])
        until(lambda: not is_running(node), "the node ends", pause=0.02)
        until(lambda: not any(map(is_reserved, ports)), "the ports are released", pause=0.02)
