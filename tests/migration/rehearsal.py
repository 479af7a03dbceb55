"""Moves a producer and a Streams application from Kafka to riverrun, with the steps of docs/migration.md.

On the way, the copier, a node of the target and a node of the source are killed. Afterwards, every committed input must
have exactly one output, every count must be right, and every record must have kept its offset.
"""

import argparse
import collections
import contextlib
import json
import signal
import subprocess
import sys
import tempfile
import time
from pathlib import Path

import clusters
from clients import Application, Load
from clusters import SECONDS, until
from harness.bench import same
from harness.driver import Failed, expect
from launcher import program

# The user `mirror` has exactly the permissions that docs/migration.md lists.
READ_ALL = "--operation read,describe-configs --topic *"
MIRROR_ON_SOURCE = [READ_ALL, "--operation describe,describe-configs --group *", "--operation describe --cluster"]
# If the source allows everyone by default, only the resources that already have an ACL get another.
MIRROR_ON_OPEN_SOURCE = [
    "--operation read,describe-configs --topic orders",
    "--operation read,describe-configs --prefixed --topic counter-",
    "--operation describe,describe-configs --group counter",
]
ACCESS_ON_SOURCE = "--operation describe-configs --cluster"
MIRROR_ON_TARGET = [
    "--operation cluster-action --cluster",
    "--operation create,alter,read,describe-configs,alter-configs --topic *",
    "--operation read,describe-configs --group *",
]
APPLICATION_ACLS = [
    "--principal shop --operation write --topic orders --transactional-id shop",
    "--principal counter --operation read --topic orders --group counter",
    "--principal counter --operation all --prefixed --topic counter- --transactional-id counter-",
]
OUTPUT_ACL = "--principal counter --operation write --topic totals"
FENCE = "--principal * --operation write --topic * --deny"
TOPICS = {"orders", "totals", "counter-counts-changelog", "counter-counts-repartition"}


class Rehearsal:
    def __init__(self, tools: Path, scratch: Path, stack: contextlib.ExitStack, allows_everyone: bool) -> None:
        self.allows_everyone = allows_everyone
        self.riverrun = program()
        self.began, self.stack, self.copier = time.monotonic(), stack, None
        self.files = clusters.Credentials(scratch)
        self.source = clusters.KafkaNodes(self.riverrun, tools, self.files, allows_everyone)
        stack.callback(self.source.stop)
        self.target = clusters.target(self.riverrun, self.files, allows_everyone)
        stack.callback(self.target.kill_all)
        self.target.start_all()
        self.load, self.application = Load(self.files), Application(tools, self.files)
        stack.callback(self.application.kill)
        stack.callback(self.load.is_over.set)

    def step(self, what):
        print(f"\n== {what} ({time.monotonic() - self.began:.0f} s)", flush=True)

    def add_user(self, cluster, user):
        cluster.run_ok("user", "add", user, given=self.files.password(user))

    def command(self, verb, *options, user="mirror"):
        source = ["--source", self.source.secured, "--source-config", self.files.properties("mirror")]
        target = ["-b", self.target.bootstrap, "--command-config", self.files.properties(user)]
        return [self.riverrun, "mirror", verb, *options, *source, *target]

    def mirror(self, *words, code=0, user="mirror"):
        """Runs a command and shows its output, which it also returns."""
        print("$ riverrun mirror", *words, flush=True)
        merged = {"stdout": subprocess.PIPE, "stderr": subprocess.STDOUT, "text": True}
        ran = subprocess.run(self.command(*words, user=user), timeout=SECONDS, **merged)
        print(ran.stdout, end="", flush=True)
        expect(ran.returncode == code, f"mirror {words[0]} exited with {ran.returncode} instead of {code}")
        return ran.stdout

    def start_copier(self):
        with open(self.files["copier.log"], "ab") as log:
            self.copier = subprocess.Popen(self.command("run"), stdout=log, stderr=log)
        self.stack.callback(self.copier.wait)
        self.stack.callback(self.copier.kill)

    def outputs(self, cluster, form=r"%k %v\n", topic="totals"):
        return cluster.run("consume", topic, "--isolation", "read-committed", "--exit", "-f", form).stdout.splitlines()

    def await_outputs(self, cluster, more):
        """Waits until the cluster has the outputs for the input so far, and for `more` further records."""
        count = self.load.count + more

        def has_arrived():
            self.load.check()
            self.application.check()
            expect(not self.copier or self.copier.poll() is None, "the copier has exited")
            return len(self.outputs(cluster)) >= count or time.sleep(1)

        until(has_arrived, f"{count} outputs arrive")

    def prepare(self):
        self.step("start both clusters, and the clients on Kafka")
        self.source.start_all()
        self.target.await_health()
        for user in ("shop", "counter", "mirror"):
            self.add_user(self.source, user)
        applications = APPLICATION_ACLS if self.allows_everyone else [*APPLICATION_ACLS, OUTPUT_ACL]
        grants = MIRROR_ON_OPEN_SOURCE if self.allows_everyone else [*MIRROR_ON_SOURCE, ACCESS_ON_SOURCE]
        for acl in applications + [f"--principal mirror {it}" for it in grants]:
            self.source.run_ok("acl", "add", *acl.split())
        self.source.run_ok("quota", "set", "--user", "shop", "producer_byte_rate=10000000")
        self.source.run_ok("topic", "create", "orders", "totals", "--partitions", 3)
        self.add_user(self.target, "mirror")
        for acl in [] if self.allows_everyone else MIRROR_ON_TARGET:
            self.target.run_ok("acl", "add", "--principal", "mirror", *acl.split())
        self.application.start(self.source.secured)
        self.load.start(self.source.secured)
        self.await_outputs(self.source, 500)

    def copy(self):
        self.step("copy, and kill the copier")
        self.start_copier()
        self.await_outputs(self.target, 0)
        self.copier.kill()
        self.copier = None
        self.await_outputs(self.source, 200)
        self.start_copier()
        self.await_outputs(self.target, 200)
        for name, cluster in (("target", self.target), ("source", self.source)):
            (leader,) = [it["leader"] for it in described(cluster, "totals")["partitions"] if it["partition"] == 0]
            self.step(f"kill node {leader} of the {name}, which leads a partition")
            cluster.kill(leader)
            self.await_outputs(self.target, 200)
            cluster.start(leader)
            until(lambda: is_in_sync(cluster) or time.sleep(1), "the node is in sync again")
        self.target.await_health()
        self.await_outputs(self.target, 200)
        self.mirror("status")

    def copy_access(self):
        self.step("copy ACLs and quotas")
        expect("missing user: shop" in self.mirror("access", user="admin"), "a missing user is not listed")
        for user in ("shop", "counter"):
            self.add_user(self.target, user)
        self.mirror("access", "--execute", user="admin")
        quotas = self.source.run_ok("quota", "list")
        until(lambda: self.target.run_ok("quota", "list") == quotas, "the target has the quota")
        # From here on, `mirror` again has only the permissions of the other commands.
        for cluster in () if self.allows_everyone else (self.source, self.target):
            cluster.run_ok("acl", "remove", "--principal", "mirror", *ACCESS_ON_SOURCE.split())

    def move(self, options):
        self.step("verify under load, and try to promote too early")
        verified = self.mirror("verify")
        expect(TOPICS <= set(verified.split()), "not every topic was verified")
        self.mirror("promote", "--wait", "3s", "--quiet-for", "2s", code=1)
        self.step("stop the clients, promote, and start them on riverrun")
        self.load.stop()
        commits, stopped = len(self.load.commit_times), time.monotonic()
        self.application.stop()
        self.source.run_ok("acl", "add", "--principal", "mirror", *READ_ALL.split())
        self.source.run_ok("acl", "add", *FENCE.split())
        fenced = time.monotonic()
        self.mirror("promote", *options)
        promoted = time.monotonic()
        self.load.start(self.target.bootstrap)
        until(lambda: self.load.check() or len(self.load.commit_times) > commits, "the producer commits")
        before, after = self.load.commit_times[commits - 1 : commits + 1]
        self.mirror("status")
        self.application.start(self.target.bootstrap)
        self.await_outputs(self.target, 500)
        return (
            f"the producer paused for {after - before:.1f} s: {fenced - stopped:.1f} s to stop the application, "
            f"{promoted - fenced:.1f} s to promote, and {after - promoted:.1f} s until its first commit"
        )

    def check(self):
        self.step("restore the application's state from riverrun, and check its output")
        self.application.stop()
        self.application.start(self.target.bootstrap, state="empty-state")
        self.await_outputs(self.target, 500)
        self.load.stop()
        self.await_outputs(self.target, 0)
        self.application.stop()
        counts, numbers = collections.Counter(), []
        for customer, count, number in map(str.split, self.outputs(self.target)):
            counts[customer] += 1
            expect(int(count) == counts[customer], f"output {counts[customer]} of {customer} has the count {count}")
            numbers.append(number)
        same([str(it) for it in range(self.load.count)], sorted(numbers, key=int), "in the output")
        for topic in ("orders", "totals"):
            old, new = (set(self.outputs(it, r"%p %o %T %k %v\n", topic)) for it in (self.source, self.target))
            expect(old and old < new, f"{len(old - new)} of {len(old)} records of {topic} have changed or moved")
        # The application has trimmed its repartition topic since, so nothing of that is left to compare.
        self.mirror("verify", "--topics", "orders|totals|.*-changelog")
        refusals = self.source.refusals("mirror")
        expect(not refusals, f"the mirror asked Kafka for more than it may: {refusals[:3]}")
        return f"{len(old)} outputs on Kafka and {len(new) - len(old)} more on riverrun have no gap and no duplicate"


def described(cluster, topic):
    return json.loads(cluster.run_ok("topic", "describe", topic, "-o", "json"))


def is_in_sync(cluster):
    with contextlib.suppress(Failed):
        return all(len(it["in_sync"]) == 3 for it in described(cluster, "totals")["partitions"])


def main():
    parser = argparse.ArgumentParser(prog="tests/migration/run", description=__doc__)
    parser.add_argument("--tools", type=Path, required=True, help=argparse.SUPPRESS)
    parser.add_argument("--allow-everyone", action="store_true", help="set allow.everyone.if.no.acl.found")
    parser.add_argument("--quiet-for", metavar="DURATION", help="passed to `mirror promote` (its default)")
    parser.add_argument(
        "--logs", type=Path, metavar="FOLDER", help="copy the logs of all programs to this absolute path"
    )
    options = parser.parse_args()
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(143))
    with tempfile.TemporaryDirectory(prefix="migration-") as folder, contextlib.ExitStack() as stack:
        try:
            rehearsal = Rehearsal(options.tools, Path(folder), stack, options.allow_everyone)
            rehearsal.prepare()
            rehearsal.copy_access()
            rehearsal.copy()
            pause = rehearsal.move(["--quiet-for", options.quiet_for] if options.quiet_for else [])
            outputs = rehearsal.check()
            rehearsal.step("passed")
            print(outputs, pause, sep="\n")
        except Exception:
            for log in logs(Path(folder)):
                print(f"\n-- {log.name}", *log.read_text(errors="replace").splitlines()[-8:], sep="\n")
            raise
        finally:
            for log in logs(Path(folder)) if options.logs else []:
                options.logs.mkdir(parents=True, exist_ok=True)
                (options.logs / log.name).write_bytes(log.read_bytes())


def logs(folder):
    return sorted([*folder.glob("*.log"), *folder.glob("riverrun/*.log")])


main()
