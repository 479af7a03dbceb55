"""The broker under test: a node or cluster of the built binary, or a broker that is already running."""

import os
import re
import signal
import subprocess
import threading

# Run the log cleaner often, so that no case has to wait for it.
SETTINGS = ("--set", "log.cleaner.backoff.ms=100")


class Broker:
    def __init__(self, root, scratch, bootstrap=None, nodes=1):
        self.process, self.bootstrap = None, bootstrap
        if bootstrap is None:
            target = os.environ.get("CARGO_TARGET_DIR", str(root / "target"))
            binary = os.environ.get("RIVERRUN", f"{target}/release/riverrun")
            self._start(binary, scratch, ["--nodes", str(nodes)] if nodes > 1 else [])

    def _start(self, binary, scratch, options):
        log = scratch / "broker.log"
        self.process = subprocess.Popen(
            [binary, "dev", "--listen", "127.0.0.1:0", "--data", str(scratch / "data"), *options, *SETTINGS],
            stdout=subprocess.PIPE,
            stderr=open(log, "wb"),
            text=True,
        )
        # The startup banner ends with the address. The loop also ends if the broker exits or the timer kills it.
        timer = threading.Timer(60, self.process.kill)
        timer.start()
        found = None
        for line in self.process.stdout:
            if found := re.search(r"listening on ([^\s,]+)", line):
                break
        timer.cancel()
        if found is None:
            raise SystemExit(f"the broker does not listen:\n{log.read_text()}")
        self.bootstrap = found[1]

    def stop(self):
        """Shuts the broker down and returns its exit code."""
        if self.process is None:
            return 0
        self.process.send_signal(signal.SIGTERM)
        try:
            return self.process.wait(30)
        except subprocess.TimeoutExpired:
            self.process.kill()
            return self.process.wait()
