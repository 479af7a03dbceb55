"""Runs each check against new nodes, and prints the results."""

import argparse
import sys
import tempfile
import time
import traceback
from pathlib import Path

import checks
import queues
import upgrades
from harness.bench import text_lines
from kafka import Kafka
from launcher import REPLICATED, Nodes, program

ROOT = Path(__file__).resolve().parents[2]
CHECKS = {
    "copier": checks.copier,
    "groups": checks.group_protocols,
    "connect": checks.connect,
    "franz-go": checks.franz_go,
    "flink": checks.flink,
    "streams": checks.streams,
    "queue-console": queues.console,
    "queue-franz-go": queues.franz_go,
    "queue-librdkafka": queues.librdkafka,
}


def arguments():
    parser = argparse.ArgumentParser(prog="tests/exactly_once/run", description="Programs of others, with crashes.")
    parser.add_argument("--tools", type=Path, required=True, help=argparse.SUPPRESS)
    parser.add_argument("--nodes", type=int, choices=(1, 3), default=1, help="number of nodes (1)")
    parser.add_argument("--only", nargs="+", choices=CHECKS, default=list(CHECKS), help="the checks to run (all)")
    parser.add_argument("--quick", action="store_true", help="run only the copier")
    parser.add_argument("--upgrade-from", metavar="BINARY", help="test only an upgrade from this absolute path")
    return parser.parse_args()


def run(name, options):
    """Returns whether the check passes."""
    settings = {"offsets.topic.num.partitions": 4, **(REPLICATED if options.nodes > 1 else {})}
    if name == "queue-librdkafka":
        settings |= queues.LIBRDKAFKA_SETTINGS
    began = time.monotonic()
    with (
        tempfile.TemporaryDirectory(prefix="exactly-once-") as folder,
        Nodes(program(), Path(folder), options.nodes, settings) as nodes,
    ):
        try:
            nodes.start_all(options.upgrade_from)
            nodes.await_health()
            if options.upgrade_from and upgrades.has_command(options.upgrade_from, "txn"):
                upgrades.check(nodes, options.upgrade_from, options.tools)
            elif options.upgrade_from:
                checks.upgrade(nodes, options.upgrade_from)
            else:
                kafka = Kafka(nodes.bootstrap, options.tools, nodes.scratch, text_lines(ROOT))
                CHECKS[name](kafka, nodes, options.tools)
            nodes.check_alive()
            outcome = "yes"
        except Exception:
            outcome = f"FAILED: {traceback.format_exc()}{nodes.run('txn', 'list').stdout}"
    print(f"  {name:16} {options.nodes} node(s) {time.monotonic() - began:5.1f} s  {outcome}", flush=True)
    return outcome == "yes"


def main():
    options = arguments()
    names = ["upgrade"] if options.upgrade_from else ["copier"] if options.quick else options.only
    sys.exit(0 if all([run(name, options) for name in names]) else 1)


main()
