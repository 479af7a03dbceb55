"""Tests the dashboard and the alerts against a real Prometheus that scrapes three nodes under load.

Every panel must have data and no alert may fire. Then groups fall out of their logs, a batch is rejected and a node
is killed, and the matching alerts must fire.

usage: check.py RIVERRUN
"""

import json
import os
import signal
import subprocess
import sys
import tempfile
import time
import urllib.parse
import urllib.request
from contextlib import ExitStack
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[1]))
from kafka import KafkaConsumer, OffsetAndMetadata, TopicPartition
from launcher import Dev, Process, reserve_address

MONITORING = Path(__file__).parents[2] / "packaging/monitoring"
VARIABLES = {"$__rate_interval": "15s", "$job": "riverrun", "$node": ".*"}
TIMEOUT_SECONDS = 90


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
        self.address = reserve_address()
        self.process = Process(
            [
                "prometheus",
                f"--config.file={folder}/prometheus.yml",
                f"--storage.tsdb.path={folder}/tsdb",
                f"--web.listen-address={self.address}",
                "--log.level=warn",
            ],
            folder / "prometheus.log",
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
    with tempfile.TemporaryDirectory(dir=os.environ.get("TMPDIR")) as name, ExitStack() as stack:
        folder = Path(name)
        cluster = stack.enter_context(Dev(sys.argv[1], folder / "cluster", folder / "cluster.log", nodes=3))
        targets = [admin.removeprefix("http://") for admin in cluster.admins]
        assert len(targets) == 3, targets

        configs = ["--config", "min.insync.replicas=2"]
        cluster.run_ok("topic", "create", "orders", "--partitions", 6, "--replication", 3, *configs)

        def start(name, command, **options):
            return stack.enter_context(Process(command, folder / f"{name}.log", **options))

        lines = start("lines", ["yes", "an order of some length"], stdout=subprocess.PIPE)
        start("producer", cluster.command("produce", "orders"), stdin=lines.stdout)
        start("consumer", cluster.command("consume", "orders", "--group", "billing"), stdout=subprocess.DEVNULL)
        prometheus = Prometheus(folder, targets)
        stack.enter_context(prometheus.process)
        wait_for("Prometheus responds", lambda: not is_up(prometheus))
        wait_for("panels without data", lambda: [panel for panel in panels() if not prometheus.has_data(panel[1])])
        # The consumer may lag, and this machine's disk may be nearly full.
        expected = {"RiverrunGroupBehind", "RiverrunDiskFillsUp"}
        wait_for("alerts of a healthy cluster", lambda: prometheus.alerts() - expected)

        check_groups(cluster, prometheus)
        check_rejections(cluster, prometheus)

        os.kill(int((folder / "cluster/2/pid").read_text()), signal.SIGKILL)
        wanted = {"RiverrunNodeDown", "RiverrunUnderReplicated"}
        wait_for("alerts that do not fire", lambda: wanted - prometheus.alerts())
    print(f"{len(list(panels()))} queries have data, and the alerts detect lost records and a killed node")


def check_groups(cluster, prometheus):
    """Each topic has one replica, so that the coordinator's node often lacks the log."""
    old = json.dumps({"value": "v" * 1000, "timestamp": int(time.time() - 50 * 60) * 1000}) + "\n"
    for name, config in [
        ("aged", "retention.ms=1h"),
        ("full", "retention.bytes=120000"),
        ("roomy", "retention.bytes=1000000"),
        ("trimmed", "retention.ms=7d"),
    ]:
        cluster.run_ok("topic", "create", name, "--partitions", 1, "--replication", 1, "--config", config)
        cluster.run_ok("produce", name, "-f", "json", given=old * 100)
        cluster.run_ok("group", "reset", name, "--topic", name, "--to-earliest", "--execute")
    cluster.run_ok("topic", "trim", "trimmed", "--before", 40, "--execute")
    consumer = KafkaConsumer(bootstrap_servers=cluster.bootstrap, group_id="early", enable_auto_commit=False)
    consumer.commit({TopicPartition("roomy", 0): OffsetAndMetadata(107, "", -1)})
    consumer.close()

    def differences(wanted):
        alerts = [it for it in prometheus.get("alerts")["alerts"] if it["labels"]["alertname"] in dict(wanted)]
        return {(it["labels"]["alertname"], it["labels"]["group"]) for it in alerts} ^ wanted

    lost = {("RiverrunGroupLostRecords", "trimmed")}
    near = {("RiverrunGroupNearRetention", "aged"), ("RiverrunGroupNearRetention", "full")}
    wait_for("the alerts of groups", lambda: differences(lost | near | {("RiverrunGroupBeyondEnd", "early")}))
    assert prometheus.has_data("riverrun_group_lost_records == 40")
    cluster.run_ok("consume", "trimmed", "--group", "trimmed", "--exit")
    wait_for("the loss ends with a commit", lambda: prometheus.has_data("riverrun_group_lost_records"))
    assert prometheus.has_data('ALERTS{alertname="RiverrunGroupLostRecords"}') and not differences(lost)


def check_rejections(cluster, prometheus):
    cluster.run_ok("topic", "create", "keyed", "--config", "cleanup.policy=compact")
    refused = subprocess.run(cluster.command("produce", "keyed"), input=b"no key\n", capture_output=True, check=False)
    assert refused.returncode == 1, refused
    alert = 'ALERTS{alertname="RiverrunRequestsRejected",topic="keyed",api="Produce",error="INVALID_RECORD"}'
    wait_for("the alert of rejected requests", lambda: not prometheus.has_data(alert))


def is_up(prometheus):
    prometheus.process.check_alive()
    try:
        return prometheus.has_data("up")
    except OSError:
        return False


if __name__ == "__main__":
    main()
