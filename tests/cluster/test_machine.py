"""Tests that the network and disk faults take effect. `run` starts this in private namespaces."""

import math
import os
import socket
import subprocess
import sys
import tempfile
import time
import unittest
from concurrent.futures import ThreadPoolExecutor, wait
from pathlib import Path

from machine import Hosts

ECHO = """
import socket
server = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
server.bind(("", 7))
while True:
    server.sendto(*server.recvfrom(100))
"""


class Machine(unittest.TestCase):
    def setUp(self) -> None:
        scratch = tempfile.TemporaryDirectory()
        self.addCleanup(scratch.cleanup)
        self.hosts = Hosts(Path(scratch.name), may_stall=True)
        self.addCleanup(self.hosts.remove)
        server = subprocess.Popen([*self.hosts.inside(1), sys.executable, "-c", ECHO])
        self.addCleanup(server.wait)
        self.addCleanup(server.kill)
        self.client = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
        self.addCleanup(self.client.close)
        self.client.connect(("10.77.1.2", 7))
        while not self.round_trips(1, 0.05):
            pass

    def round_trips(self, count: int, seconds: float) -> list[float]:
        """Sends `count` packets, and returns the round-trip times of those that come back."""
        self.client.settimeout(seconds)
        took = []
        for number in range(count):
            began = time.monotonic()
            try:
                self.client.send(b"%d" % number)
                while self.client.recv(100) != b"%d" % number:
                    pass
                took.append(time.monotonic() - began)
            except OSError:
                # The reply timed out, or the server has not started yet.
                time.sleep(0.01)
        return took

    def test_every_fault(self) -> None:
        for pair in ((0, 1), (1, 0)):
            self.hosts.cut([pair])
            self.assertEqual([], self.round_trips(2, 0.1), "a cut link carries nothing")
            self.hosts.join([pair])
            self.assertEqual(2, len(self.round_trips(2, 1)), "a joined link carries all")
        self.hosts.slow_down(1, 0.02, 0.2, 1)
        took = self.round_trips(30, 0.2)
        self.assertTrue(10 <= len(took) < 30, f"{len(took)} of 30 replies over a link that loses a fifth each way")
        self.assertGreaterEqual(min(took), 0.04)
        self.hosts.speed_up(1)
        self.assertLess(min(self.round_trips(5, 1)), 0.02)

        disk = self.hosts.data(1)
        for name in ("synced", "not synced"):
            with open(disk / name, "wb") as file:
                file.write(b"data")
                if name == "synced":
                    file.flush()
                    os.fsync(file.fileno())
        self.hosts.lose_power(1)
        self.hosts.return_power(1)
        self.assertEqual(b"data", (disk / "synced").read_bytes())
        self.assertFalse((disk / "not synced").exists(), "what was not synced is lost with the power")
        self.hosts.fill(1)
        with self.assertRaises(OSError), open(disk / "more", "wb", buffering=0) as file:
            file.write(bytes(8192))
        self.hosts.empty(1)
        (disk / "more").write_bytes(bytes(8192))

        with open(disk / "stalled", "wb", buffering=0) as file, ThreadPoolExecutor() as pool:
            for seconds in (0.3, math.inf):
                file.write(b"data")
                self.hosts.stall(1, seconds)
                synced = pool.submit(os.fsync, file.fileno())
                is_done = bool(wait([synced], 0.2).done)
                self.hosts.stall(1, 0)
                self.assertFalse(is_done, "a stalled disk delays a sync")
                synced.result()

        # A closed port refuses a connection, and a blocked one does not respond.
        connect = "import socket; print(socket.create_connection(('10.77.1.2', 9093), 0.3))"
        words = [*self.hosts.inside(2), sys.executable, "-c", connect]
        self.hosts.block(1, 9093)
        self.assertIn(b"TimeoutError", subprocess.run(words, check=False, capture_output=True).stderr)
        self.assertEqual(2, len(self.round_trips(2, 1)), "other ports are unaffected")
        self.hosts.unblock(1, 9093)
        self.assertIn(b"ConnectionRefusedError", subprocess.run(words, check=False, capture_output=True).stderr)


if __name__ == "__main__":
    unittest.main()
