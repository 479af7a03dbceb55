"""Tests the dashboard and the alerts against a real Prometheus that scrapes three nodes under load.

Every panel must have data and no alert may fire. Then a node is killed, and the matching alerts must fire.

usage: check.py RIVERRUN
"""

import json
import os
import re
import signal
import socket
import subprocess
import sys
import tempfile
import time
import urllib.parse
import urllib.request
from pathlib import Path

MONITORING = Path(__file__).parents[2] / "packaging/monitoring"
VARIABLES = {"$__rate_interval": "15s", "$job": "riverrun", "$node": ".*"}
TIMEOUT_SECONDS = 90


def free_port():
    with socket.socket() as listener:
        listener.bind(("127.0.0.1", 0))
        return listener.getsockname()[1]


def wait_for(what, condition, seconds=TIMEOUT_SECONDS):
    """Waits until `condition` returns a false value. A true value describes what is still missing."""
    deadline = time.monotonic() + seconds
    while left := condition():
        assert time.monotonic() < deadline, f"{what}: {left}"
        time.sleep(0.5)


class Prometheus:
    def __init__(self, folder, targets):
        config = {
            "global": {"scrape_interval": "1s", "evaluation_interval": "1s"},
            "rule_files": [str(MONITORING / "alerts.yaml")],
            "scrape_configs": [{"job_name": "riverrun", "static_configs": [{"targets": targets}]}],
        }
        # JSON is YAML.
        (folder / "prometheus.yml").write_text(json.dumps(config))
        self.address = f"127.0.0.1:{free_port()}"
        self.process = subprocess.Popen(
            [
                "prometheus",
                f"--config.file={folder}/prometheus.yml",
                f"--storage.tsdb.path={folder}/tsdb",
                f"--web.listen-address={self.address}",
                "--log.level=warn",
            ]
        )

    def get(self, path, **values):
        query = urllib.parse.urlencode(values)
        with urllib.request.urlopen(f"http://{self.address}/api/v1/{path}?{query}", timeout=10) as response:
            return json.load(response)["data"]

    def has_data(self, expression):
        return len(self.get("query", query=expression)["result"]) > 0

    def alerts(self):
        """Returns the names of all pending and firing alerts."""
        return {alert["labels"]["alertname"] for alert in self.get("alerts")["alerts"]}


def panels():
    dashboard = json.loads((MONITORING / "grafana-dashboard.json").read_text())
    for panel in dashboard["panels"]:
        for target in panel.get("targets", []):
            expression = target["expr"]
            for name, value in VARIABLES.items():
                expression = expression.replace(name, value)
            yield panel["title"], expression


def main():
    riverrun = sys.argv[1]
    with tempfile.TemporaryDirectory(dir=os.environ.get("TMPDIR")) as name:
        folder = Path(name)
        listen = f"127.0.0.1:{free_port()}"
        cluster = subprocess.Popen(
            [riverrun, "dev", "--nodes", "3", "--listen", "127.0.0.1:0", "--data", f"{folder}/cluster"],
            stdout=subprocess.PIPE,
            stderr=subprocess.DEVNULL,
            text=True,
        )
        processes = [cluster]
        try:
            targets = []
            for line in cluster.stdout:
                if found := re.search(r"admin http://(\S+),", line):
                    targets.append(found[1])
                if found := re.search(r"listening on (\S+)", line):
                    listen = found[1]
                    break
            assert len(targets) == 3, targets

            def run(*arguments, **more):
                return subprocess.Popen([riverrun, *arguments, "-b", listen], stdout=subprocess.DEVNULL, **more)

            configs = ["--config", "min.insync.replicas=2"]
            assert run("topic", "create", "orders", "--partitions", "6", "--replication", "3", *configs).wait() == 0
            lines = subprocess.Popen(["yes", "an order of some length"], stdout=subprocess.PIPE)
            load = run("produce", "orders", stdin=lines.stdout)
            reader = run("consume", "orders", "--group", "billing")
            processes += [lines, load, reader]
            prometheus = Prometheus(folder, targets)
            processes.append(prometheus.process)
            wait_for("Prometheus responds", lambda: not is_up(prometheus))
            wait_for(
                "panels without data",
                lambda: [panel for panel in panels() if not prometheus.has_data(panel[1])],
            )
            # The consumer may lag, and this machine's disk may be nearly full.
            expected = {"RiverrunGroupBehind", "RiverrunDiskFillsUp"}
            wait_for("alerts of a healthy cluster", lambda: prometheus.alerts() - expected)

            os.kill(int((folder / "cluster/2/pid").read_text()), signal.SIGKILL)
            wanted = {"RiverrunNodeDown", "RiverrunUnderReplicated"}
            wait_for("alerts that do not fire", lambda: wanted - prometheus.alerts())
        finally:
            for process in reversed(processes):
                process.terminate()
                process.wait()
    print(f"{len(list(panels()))} queries have data, and the alerts detect a killed node")


def is_up(prometheus):
    try:
        return prometheus.has_data("up")
    except OSError:
        return False


if __name__ == "__main__":
    main()
