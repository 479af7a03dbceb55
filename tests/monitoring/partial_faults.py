"""Tests that `cluster health`, an alert and the console name the node and the cause of each partial fault.

usage: partial_faults.py RIVERRUN [FOLDER]   saves a screenshot of each incident in FOLDER

Run it as root in private network, mount and PID namespaces, with tests and tests/cluster in PYTHONPATH.
"""

import json
import math
import subprocess
import sys
import tempfile
from contextlib import contextmanager
from pathlib import Path

from check import Prometheus, is_up, wait_for
from cluster import Cluster
from machine import NODES, Hosts
from playwright.sync_api import expect, sync_playwright
from stopped_thread import stopped_thread

RIVERRUN = Path(sys.argv[1])
SCREENSHOTS = sys.argv[2] if len(sys.argv) > 2 else None


@contextmanager
def stalled(cluster, node, seconds):
    cluster.machine.stall(node, seconds)
    yield
    cluster.machine.stall(node, 0)


@contextmanager
def blocked_port(cluster, node):
    port = cluster.machine.ports[node, "nodes"]
    cluster.machine.block(node, port)
    yield
    cluster.machine.unblock(node, port)


@contextmanager
def isolated(cluster, node):
    pairs = [pair for other in NODES if other != node for pair in ((node, other), (other, node))]
    cluster.machine.cut(pairs)
    yield
    cluster.machine.join(pairs)


# The fault of each cause, and the heading in the console.
FAULTS = {
    "hung_disk": (lambda cluster, node: stalled(cluster, node, math.inf), "has a hung disk"),
    "slow_disk": (lambda cluster, node: stalled(cluster, node, 1), "has a slow disk"),
    "hung_shard": (lambda cluster, node: stopped_thread(cluster.processes[node].pid, "shard-1"), "has a hung shard"),
    "no_metadata": (blocked_port, "cannot be reached by other nodes"),
    "no_heartbeat": (isolated, "is down"),
}


def command(cluster, node, words):
    words = [RIVERRUN, *words.split(), "--output", "json", "-b", cluster.machine.address(node, "clients")]
    return subprocess.run(words, capture_output=True, text=True, timeout=60)


def causes_in_health(cluster, observer):
    problems = json.loads(command(cluster, observer, "cluster health").stdout or "{}").get("problems", [])
    return {(problem["broker"], problem["cause"]) for problem in problems if "cause" in problem}


def causes_in_alerts(prometheus):
    alerts = [alert["labels"] for alert in prometheus.get("alerts")["alerts"]]
    return {(int(labels["node"]), labels["cause"]) for labels in alerts if "cause" in labels}


def check_fault(cluster, prometheus, page, cause):
    wait_for("a healthy cluster", lambda: command(cluster, 1, "cluster health").returncode)
    wait_for("the end of the alerts", lambda: causes_in_alerts(prometheus))
    command(cluster, 1, "cluster rebalance")
    observer = json.loads(command(cluster, 1, "cluster quorum").stdout)["controller"]
    victim = observer % len(NODES) + 1
    page.goto(f"http://{cluster.machine.address(observer, 'admin')}")
    fault, heading = FAULTS[cause]
    with fault(cluster, victim):
        wait_for(f"an alert for {cause}", lambda: {(victim, cause)} - causes_in_alerts(prometheus))
        wait_for(f"{cause} in cluster health", lambda: {(victim, cause)} ^ causes_in_health(cluster, observer))
        expect(page.get_by_role("heading", name=f"Node {victim} {heading}")).to_be_visible(timeout=60_000)
        expect(page.locator(".incident").filter(has_text=f"Node {victim} {heading}")).to_contain_text("Cause: ")
        assert {node for node, _ in causes_in_alerts(prometheus)} == {victim}
        if SCREENSHOTS:
            page.screenshot(path=f"{SCREENSHOTS}/{cause}.png")
    cluster.restart_if_exited(victim)
    print(f"{cause}: cluster health, an alert and the console name node {victim}", flush=True)


def check_broken_link(cluster, prometheus, page):
    """The controller may blame either end of the link, and must name the other."""
    wait_for("a healthy cluster", lambda: command(cluster, 1, "cluster health").returncode)
    wait_for("the end of the alerts", lambda: causes_in_alerts(prometheus))
    observer = json.loads(command(cluster, 1, "cluster quorum").stdout)["controller"]
    one, other = (node for node in NODES if node != observer)
    page.goto(f"http://{cluster.machine.address(observer, 'admin')}")
    pairs = [(one, other), (other, one)]
    cluster.machine.cut(pairs)

    def alerted():
        alerts = [alert["labels"] for alert in prometheus.get("alerts")["alerts"]]
        return [(int(it["node"]), int(it["peer"])) for it in alerts if it.get("cause") == "broken_link"]

    wait_for("an alert for broken_link", lambda: not alerted())
    [(node, peer)] = alerted()
    assert (node, peer) in pairs
    reason = f"its link to node {peer} is broken"
    assert causes_in_health(cluster, observer) == {(node, "broken_link")}
    assert reason in command(cluster, observer, "cluster health").stdout
    incident = page.locator(".incident").filter(has_text=f"Node {node} has a broken link")
    expect(incident).to_contain_text(reason, timeout=60_000)
    if SCREENSHOTS:
        page.screenshot(path=f"{SCREENSHOTS}/broken_link.png")
    cluster.machine.join(pairs)
    print(f"broken_link: cluster health, an alert and the console name nodes {node} and {peer}", flush=True)


def main():
    with tempfile.TemporaryDirectory() as name, sync_playwright() as playwright:
        scratch = Path(name)
        hosts = Hosts(scratch, may_stall=True)
        cluster = Cluster([RIVERRUN], hosts, scratch, cores=2)
        for node in NODES:
            cluster.settings[node]["admin.console"] = "all"
            cluster.start(node)
        prometheus = Prometheus(scratch, [hosts.address(node, "admin") for node in NODES])
        wait_for("Prometheus responds", lambda: not is_up(prometheus))
        create = "topic create orders -p 6 -r 3 -c min.insync.replicas=2"
        wait_for("a topic", lambda: command(cluster, 1, create).returncode)
        # A disk is known to be slow only if it has work to do.
        produce = f"while sleep 0.05; do echo order; done | {RIVERRUN} produce orders -b {cluster.bootstrap}"
        load = subprocess.Popen(["sh", "-c", f"while :; do {produce}; done"], stdout=subprocess.DEVNULL)
        browser = playwright.chromium.launch(executable_path="/usr/bin/chromium", args=["--no-sandbox"])
        page = browser.new_page(viewport={"width": 1280, "height": 900})
        try:
            check_broken_link(cluster, prometheus, page)
            for cause in FAULTS:
                check_fault(cluster, prometheus, page, cause)
        except AssertionError:
            print(page.locator("body").inner_text(), *map(cluster.log_tail, NODES), sep="\n")
            raise
        finally:
            browser.close()
            for node in NODES:
                hosts.stall(node, 0)
            for process in [load, prometheus.process, *cluster.processes.values()]:
                process.kill()
                process.wait()
            hosts.remove()


main()
