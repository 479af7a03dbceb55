"""Runs the soak in rounds. Each has all loads and one fault, and ends with the checks and a sample of the resources."""

import argparse
import json
import math
import os
import random
import shutil
import signal
import subprocess
import sys
import tempfile
import threading
import time
import traceback
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from pathlib import Path
from typing import Any

import usage
from cluster import Cluster
from faults import KINDS
from harness.driver import expect
from harness.secured import Files, properties
from launcher import REPLICATED, SECONDS, Commands, Dev, Failed, Process, holds_within, program, until
from loads import ORDERS, SHARE_GROUP, Bench, Churn, Group, Queue, Reader, Transactions, Worker
from logs import KILL, PAUSE, STOP, SWAP, Fault, Log
from machine import NODES, Loopback

ROUND_SECONDS_MAX = 180
MINUTES_MIN = 3
# The time between two evaluations of a condition, most of which start a process.
PAUSE_SECONDS = 0.5
# No fault restarts this node, because a restart would hide what it leaks.
WITNESS = NODES[-1]
# The number of config changes in a run. They fill the metadata log three times.
METADATA_CHANGES = 30_000
# The fractions of a run at which the figures are printed: after 10, 60 and 120 minutes of two hours.
PRINTED = (1 / 12, 1 / 2, 1)
UPGRADE = [Fault(SWAP, node) for _ in ("upgrade", "downgrade", "upgrade") for node in NODES]


def shard_counts(text: str) -> list[int]:
    counts = [int(it) for it in text.split(",")]
    if len(counts) not in (1, len(NODES)):
        raise argparse.ArgumentTypeError(f"give one number or {len(NODES)}")
    return counts * (len(NODES) // len(counts))


def arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="tests/soak/run", description="Three nodes under every load, with faults.")
    parser.add_argument("--minutes", type=float, default=120, help=f"length of the run, at least {MINUTES_MIN} (120)")
    parser.add_argument("--rate", type=int, default=500, help="records of 1 KiB per second, in each of 4 topics (500)")
    parser.add_argument("--cores", type=shard_counts, default="2", help="shards of all nodes, or of each: 8,8,7 (2)")
    parser.add_argument("--seed", type=int, default=random.randrange(1 << 32), help="seed of the faults (random)")
    parser.add_argument("--upgrade-from", type=Path, metavar="BINARY", help="start with this release, 0.5.0 or later")
    parser.add_argument("--keep", type=Path, metavar="FOLDER", help="a new directory for the logs, data and samples")
    options = parser.parse_args()
    if options.minutes < MINUTES_MIN:
        parser.error(f"--minutes: a run needs at least {MINUTES_MIN} minutes")
    return options


def schedule(rounds: int, rng: random.Random, *, upgrades: bool) -> list[Fault]:
    """Returns the fault of each round. An upgrade ends in the first half."""
    faults = list(UPGRADE) if upgrades else []
    while len(faults) < rounds:
        for kind in rng.sample([KILL, STOP, PAUSE], 3):
            faults.append(Fault(kind, rng.choice([node for node in NODES if node != WITNESS or kind == PAUSE])))
    return faults[:rounds]


def sized_for(cores: int) -> dict[str, object]:
    """With more memory, the caches would still be filling in the second half. With much less, the pools do not fit."""
    return {"cores": cores, "memory.max.bytes": f"{128 * max(cores, 2)}MiB"}


class Certificates(Files):
    def librdkafka(self, _user: str = "") -> dict[str, object]:
        return {"security.protocol": "SSL", "ssl.ca.location": self["ca.pem"]}

    def properties(self) -> str:
        return self.write("client.properties", properties(self.security("TLS")["java"]))


class Soak(Commands):
    def __init__(self, options: argparse.Namespace, scratch: Path, stack: ExitStack) -> None:
        self.options, self.scratch, self.stack, self.rng = options, scratch, stack, random.Random(options.seed)
        self.rounds = max(usage.SAMPLES_MIN, math.ceil(options.minutes * 60 / ROUND_SECONDS_MAX))
        self.round_seconds = math.ceil(options.minutes * 60 / self.rounds)
        self.began = time.monotonic()
        self.failures: list[str] = []
        self.samples: list[usage.Sample] = []
        self.minutes: list[float] = []
        # A build during the run must not change what is tested.
        self.riverrun = Path(shutil.copy(program(), scratch / "riverrun"))
        bench = shutil.copy(os.environ.get("RIVERRUN_BENCH", program().with_name("riverrun-bench")), scratch)
        earlier = [Path(shutil.copy(options.upgrade_from, scratch / "riverrun-before"))] if options.upgrade_from else []
        # Release 0.5.0 prints the version 0.3.0.
        self.releases_0_5 = [it for it in earlier if b" 0.3.0" in subprocess.check_output([it, "--version"])]
        (scratch / "certificates").mkdir()
        self.files = Certificates(scratch / "certificates")
        self.cluster = Cluster([*earlier, self.riverrun], Loopback(scratch), scratch, min(options.cores))
        for node, cores in zip(NODES, options.cores, strict=True):
            self.cluster.settings[node] |= sized_for(cores)
        self.watcher = usage.Processes(lambda: {node: it.pid for node, it in self.cluster.processes.copy().items()})
        threading.Thread(target=self.watcher.watch, daemon=True).start()
        stack.callback(self.watcher.stopped.set)
        self.bootstrap, self.client_options = self.cluster.bootstrap, ["--command-config", self.files.properties()]
        self.configure()
        flags = [f"--set={key}={value}" for key, value in (self.shared_settings() | sized_for(1)).items()]
        self.source = stack.enter_context(Dev(self.riverrun, scratch / "source", scratch / "source.log", *flags))
        self.logs = [Log(self.source.log, 0)]
        cpus = len(os.sched_getaffinity(0))
        for node, cores in zip(NODES, options.cores, strict=True):
            self.logs.append(Log(self.cluster.file(node, "log"), node, lacks_cpus=cores > cpus))
        self.create_loads(Path(bench))

    def shared_settings(self) -> dict[str, object]:
        """Returns the settings of the nodes and of the mirror's source. All sizes must level off in the first half."""
        return {
            "logging.format": "json",
            "logging.level": "info",
            "shards.pinned": "false",
            # Records must outlast the checks of their round.
            "log.retention.ms": (2 * self.round_seconds + 30) * 1000,
            "log.retention.check.interval.ms": 1000,
            "log.roll.ms": self.round_seconds * 1000 // 3,
        }

    def configure(self) -> None:
        self.cluster.common = {
            **REPLICATED,
            **self.shared_settings(),
            "cluster.secret.file": self.files["secret"],
            "ssl.keystore.location": self.files["store.pem"],
            "auto.create.topics.enable": "false",
            "features.auto.finalize": "false",
            "leader.imbalance.check.interval.ms": self.round_seconds * 1000,
            "log.cleaner.backoff.ms": 1000,
            "log.segment.bytes": "16MiB",
            "group.initial.rebalance.delay.ms": 0,
            "group.consumer.heartbeat.interval.ms": 1000,
            "group.consumer.min.heartbeat.interval.ms": 1000,
            "transaction.state.log.num.partitions": 3,
            "remote.log.storage.system.enable": "true",
            "remote.storage.url": f"file://{self.scratch}/store",
            "remote.log.manager.task.interval.ms": self.round_seconds * 1000 // 6,
        }
        for node in NODES:
            self.cluster.settings[node]["listen"] = f"SSL://{self.cluster.machine.address(node, 'clients')}"

    def create_loads(self, bench: Path) -> None:
        rate = self.options.rate
        options = {
            "plain": (self, ["--groups", "--consumers", 2]),
            # Without consumers, the records are read after the round, once they are compacted or tiered.
            "compacted": (self, ["--subscriptions", 0, "--keys", 100]),
            "tiered": (self, ["--subscriptions", 0]),
            "mirrored": (self.source, ["--subscriptions", 0]),
        }
        self.benches = {
            topic: Bench(bench, cluster, topic, ["--rate", rate, *words], self.scratch)
            for topic, (cluster, words) in options.items()
        }
        client = self.files.librdkafka() | {"bootstrap.servers": self.bootstrap, "log_level": 2}
        client |= {"reconnect.backoff.max.ms": 500, "topic.metadata.refresh.interval.ms": 2000}
        self.transactions = Transactions(self.files, self.bootstrap)
        self.readers = [Group(client, self.round_seconds), Queue(client)]
        changes_per_second = math.ceil(METADATA_CHANGES / (self.rounds * self.round_seconds))
        self.churn = Churn(self, client, changes_per_second)
        self.workers: list[Worker] = [self.transactions, *self.readers, self.churn]

    def begin(self) -> None:
        self.stack.callback(lambda: [process.end() for process in self.cluster.processes.values()])
        for node in NODES:
            self.cluster.start(node)
        self.servers: list[Process] = [self.source]
        self.began = time.monotonic()
        self.await_health()
        configs = {
            ORDERS: [],
            "plain": [],
            "compacted": ["cleanup.policy=compact", "min.cleanable.dirty.ratio=0.01"],
            "tiered": ["remote.storage.enable=true", "local.retention.ms=1000"],
        }
        for topic, words in configs.items():
            self.run_ok("topic", "create", topic, "--partitions", 3, *(f"--config={it}" for it in words))
        self.source.topic("mirrored", 3)
        share = ["auto.offset.reset=earliest", "isolation.level=read_committed", "record.lock.duration.ms=15000"]
        self.run_ok("config", "set", "--group", SHARE_GROUP, *(f"share.{it}" for it in share))
        copier = Process(self.command("mirror", "run", "--source", self.source.bootstrap), self.scratch / "copier.log")
        self.servers.append(self.stack.enter_context(copier))
        for worker in self.workers:
            worker.start()
        self.until(lambda: "mirrored" in self.topics(), "the copier creates the mirror")
        self.await_progress()
        self.first_features = self.features()

    def play(self) -> None:
        faults = schedule(self.rounds, self.rng, upgrades=bool(self.options.upgrade_from))
        check_seconds = 0.0
        for number, fault in enumerate(faults, 1):
            now, end = time.monotonic(), self.began + number * self.round_seconds
            if now > self.began + self.rounds * self.round_seconds and number > usage.SAMPLES_MIN:
                break
            # The checks are part of the round, and a late round shortens the next ones.
            seconds = max(round(end - now - check_seconds), self.round_seconds // 2)
            self.round(fault, seconds)
            check_seconds = min(time.monotonic() - now - seconds, self.round_seconds / 4)
            what = f"{fault} to {self.cluster.binaries[fault.node][0].name}" if fault.kind == SWAP else fault
            print(f"{self.minute():6.1f} min  round {number} of {self.rounds}: {what}", flush=True)
            if fault.kind == SWAP and number == len(UPGRADE):
                self.attempt(self.finish_upgrade)
            time.sleep(max(0, end - time.monotonic()) if number == self.rounds else 0)

    def round(self, fault: Fault, seconds: int) -> None:
        evicted, ends = self.attempt(self.evicted) or 0, self.attempt(self.ends) or {}
        for bench in self.benches.values():
            bench.start(seconds)
        time.sleep(seconds / 4)
        # `riverrun-bench` continues through a fault, but does not start during one.
        self.attempt(self.until, lambda: all(it > ends.get(key, 0) for key, it in self.ends().items()), "topics grow")
        self.read_logs(None)
        self.attempt(self.inject, fault)
        self.attempt(self.await_health)
        self.await_progress()
        self.read_logs(fault)
        for topic, bench in self.benches.items():
            self.attempt(bench.finish, seconds, may_remove=topic == "compacted")
        self.attempt(self.until, lambda: self.evicted() > evicted, "more records are only in the store")
        self.attempt(self.verify_mirror)
        self.await_progress()
        self.read_logs(None)
        self.attempt(self.sample)

    def attempt(self, step: Callable[..., Any], *words: object, **options: object) -> Any:
        """Records a step's failure instead of raising it, so that one failure does not cost the rest of the run."""
        try:
            return step(*words, **options)
        except Failed as error:
            self.fail(str(error))
        except Exception:
            self.fail(traceback.format_exc())
        return None

    def inject(self, fault: Fault) -> None:
        self.supervise()
        if fault.kind == SWAP:
            self.cluster.terminate(fault.node)
            # Each line is judged by the release that wrote it.
            self.read_logs(fault)
            self.cluster.swap(fault.node)
            self.cluster.start(fault.node)
            return
        with KINDS[fault.kind].begin(self.cluster, fault.node, self.rng):
            # Every fault outlasts the node's session.
            time.sleep(self.rng.uniform(3, 3 + self.round_seconds / 20))

    def finish_upgrade(self) -> None:
        found = self.features()
        expect(found == self.first_features, f"the levels were {self.first_features}, and are now {found}")
        print(f"    from {self.first_features}: {self.run_ok('cluster', 'upgrade')}", end="", flush=True)

    def verify_mirror(self) -> None:
        verdict = self.json("mirror", "verify", "--source", self.source.bootstrap)
        expect(verdict["equal"] and verdict["records"], f"the mirror is not verified: {verdict}")

    def await_health(self) -> None:
        self.until(lambda: self.is_healthy(len(NODES)), "the cluster is healthy")

    def await_progress(self) -> None:
        """Waits until every thread has succeeded again, and both groups have read all that was committed by then."""
        for worker, count in {it: it.count for it in self.workers}.items():
            self.attempt(self.until, lambda: worker.count > count, f"{worker.name}: a request succeeds")
        self.await_readers()

    def await_readers(self) -> None:
        committed = self.transactions.count
        for reader in self.readers:
            self.attempt(self.await_reader, reader, committed)

    def await_reader(self, reader: Reader, committed: int) -> None:
        if not holds_within(lambda: self.supervise() or reader.missing >= committed, SECONDS, 0.1):
            # The same gap must not fail every later round.
            missing, reader.missing = reader.missing, committed
            raise Failed(f"{reader.name}: number {missing} of {committed} has not arrived within {SECONDS} s")

    def until(self, condition: Callable[[], object], what: str) -> None:
        until(lambda: self.supervise() or condition(), what, SECONDS, PAUSE_SECONDS)

    def supervise(self) -> None:
        """Records the failures of the threads and the processes, and restarts a node that has exited."""
        for node in NODES:
            if self.cluster.check_exited(node):
                self.cluster.start(node)
        for server in [it for it in self.servers if it.poll() is not None]:
            self.servers.remove(server)
            self.attempt(server.check_alive)
        for worker in self.workers:
            while worker.errors:
                self.fail(f"{worker.name}: {worker.errors.pop(0)}")
        while self.cluster.violations:
            self.fail(self.cluster.violations.pop(0))

    def ends(self) -> dict[str, int]:
        lines = self.run_ok("topic", "describe", *self.benches, "-o", "json").splitlines()
        return {it["name"]: sum(one["next_offset"] or 0 for one in it["partitions"]) for it in map(json.loads, lines)}

    def evicted(self) -> int:
        """Returns a number that rises when tiered records leave the leaders' disks before they expire."""
        partitions = self.json("topic", "describe", "tiered")["partitions"]
        starts = [(it["first_local_offset"] or 0, it["first_offset"] or 0) for it in partitions]
        return sum(local for local, first in starts if local > first)

    def features(self) -> dict[str, int]:
        """Omits `metadata.version`, which is not stored: each release reports that of the Kafka which it matches."""
        listed = self.json("cluster", "describe")["features"]
        return {it["name"]: it["level"] for it in listed if it["name"] != "metadata.version"}

    def json(self, *words: object) -> Any:
        return json.loads(self.run_ok(*words, "-o", "json"))

    def read_logs(self, fault: Fault | None) -> None:
        for log in self.logs:
            is_0_5 = log.node in NODES and self.cluster.binaries[log.node][0] in self.releases_0_5
            writer = f"{log.path.name}{' (0.5.0)' if is_0_5 else ''}"
            for line in log.unexplained(fault, is_0_5=is_0_5, deleted_topics=self.churn.count):
                self.fail(f"{writer}, {f'during {fault}' if fault else 'without a fault'}: {line}")

    def minute(self) -> float:
        return (time.monotonic() - self.began) / 60

    def sample(self) -> None:
        sample = usage.of_store(self.scratch / "store") | self.watcher.take_means()
        for node in NODES:
            sample |= usage.of_directory(node, self.cluster.data(node))
        self.samples.append(sample)
        self.minutes.append(self.minute())
        (self.scratch / "samples.txt").write_text("\n".join(self.table(list(range(len(self.samples))))) + "\n")

    def table(self, indexes: list[int]) -> Iterator[str]:
        return usage.table({f"{self.minutes[it]:.1f} min": self.samples[it] for it in indexes})

    def end(self) -> None:
        self.attempt(self.transactions.stop)
        self.await_readers()
        for worker in self.workers:
            self.attempt(worker.stop)
        for reader in self.readers:
            if len(reader.offsets) > self.transactions.count:
                self.fail(f"{reader.name}: an aborted number has arrived")
        kept = {ORDERS, *self.benches}
        self.attempt(self.until, lambda: self.topics() == kept, "exactly the topics that were not deleted are left")
        self.attempt(self.run_ok, "topic", "verify", ORDERS)
        self.read_logs(None)
        for log in self.logs:
            if not log.position:
                self.fail(f"{log.path.name} is empty, so the node's warnings may be missing too")
        # The cleaner may be later than the check of a single round.
        removed = self.benches["compacted"].removed
        if not any(removed[len(removed) * 3 // 4 :]):
            self.fail("compacted: compaction has removed no record in the last quarter")
        for what in usage.growth(self.samples):
            self.fail(what)

    def topics(self) -> set[str]:
        return {it["name"] for it in self.json("topic", "list") if not it["name"].startswith("__")}

    def fail(self, what: str) -> None:
        print(f"{self.minute():6.1f} min  FAILED: {what}", flush=True)
        self.failures.append(what)

    def summary(self) -> None:
        if self.samples:
            targets = [it * self.options.minutes for it in PRINTED]
            indexes = [self.minutes.index(min(self.minutes, key=lambda it: abs(it - target))) for target in targets]
            print("", *self.table(indexes), "", sep="\n")
        for topic, bench in self.benches.items():
            print(f"{topic}: {bench.checked} records checked")
        units = ("records committed", "commits", "acknowledgements", "topics")
        for worker, unit in zip(self.workers, units, strict=True):
            print(f"{worker.name}: {worker.count} {unit}")
        for warning, count in sorted(sum((log.accepted for log in self.logs), Counter[str]()).items()):
            print(f"{count} times {warning}")
        print(f"soak: {len(self.failures)} failed, {len(self.samples)} rounds, seed {self.options.seed}")


def run(options: argparse.Namespace, scratch: Path) -> bool:
    with ExitStack() as stack:
        soak = Soak(options, scratch, stack)
        print(f"seed {options.seed}, {soak.rounds} rounds of {soak.round_seconds} s, in {scratch}", flush=True)
        try:
            soak.begin()
            soak.play()
            soak.end()
        except Failed as error:
            soak.fail(str(error))
        except (Exception, KeyboardInterrupt):
            soak.fail(traceback.format_exc())
        soak.summary()
    return not soak.failures


def main() -> None:
    options = arguments()
    # An interrupted run prints its summary.
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    # A node warns of secrets that other users can read.
    os.umask(0o077)
    if options.keep:
        options.keep.mkdir(parents=True)
    scratch = (options.keep or Path(tempfile.mkdtemp(prefix="soak-"))).resolve()
    has_passed = run(options, scratch)
    if not has_passed:
        print(f"the logs, the data and all samples are in {scratch}")
    elif not options.keep:
        shutil.rmtree(scratch)
    sys.stdout.flush()
    # Skip the normal exit, because client threads may be waiting for a cluster that is gone.
    os._exit(0 if has_passed else 1)


if __name__ == "__main__":
    main()
