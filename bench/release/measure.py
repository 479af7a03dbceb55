"""Starts both brokers, and measures a load on them."""

import json
import os
import subprocess
import sys
import tempfile
import time
from argparse import Namespace
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path

from rows.processes import ROOT, Cluster, cpu_seconds, kafka, process, run, server, succeeds, tls_settings, wait_for

from .loads import CATCH_UP_GROUPS, CURVE_RATES, DURABILITY, KAFKA, RIVERRUN, SINGLES, TOPIC_CONFIGS, Load
from .raw import Measured, Run, cost, is_flat, kept_up, was_late

GIB, PF_KTHREAD = 1 << 30, 0x200000
LEAD_IN_SECONDS = 1
# Both settings only shorten the time between two runs.
NO_JOIN_DELAY = "group.initial.rebalance.delay.ms=0"
KAFKA_SETTINGS = (NO_JOIN_DELAY, "log.segment.delete.delay.ms=200")
# The cost of a new JVM rests on plateaus, so it gets at least this many seconds of load.
NEW_JVM_SECONDS = 180


def kernel_threads() -> dict[str, float]:
    """Returns the CPU seconds of each kernel thread. Those of io_uring belong to their process instead."""
    seconds = {}
    for it in Path("/proc").glob("[0-9]*"):
        with suppress(OSError):
            name, fields = (it / "stat").read_text().rsplit(")", 1)
            # DAMON samples the memory at a fixed rate, whatever a broker does.
            if int(fields.split()[6]) & PF_KTHREAD and "(kdamond" not in name:
                seconds[it.name] = int((it / "schedstat").read_text().split()[0]) / 1e9
    return seconds


def write_back(before: dict[str, float]) -> float:
    """Writes all dirty pages. Returns the CPU seconds of that, and of the kernel's threads since `before`."""
    began = time.thread_time()
    os.sync()
    own = time.thread_time() - began
    return own + sum(seconds - before.get(pid, 0) for pid, seconds in kernel_threads().items())


@dataclass
class Brokers:
    options: Namespace
    clusters: dict[str, Cluster]
    client: list[str | Path]
    warm_up_seconds: int = 0

    def measure(self, load: Load) -> Measured:
        measured, retries = Measured(load, []), self.options.retries
        self.warm_up(measured)
        for pair in range(self.options.pairs):
            for side in load.sides[:: -1 if pair % 2 else 1]:
                while True:
                    last = self.add_run(measured, "pair", side, load.rate, self.options.seconds)
                    # A run in which the broker fell behind counts, because a second try would flatter the broker.
                    if not (retries > 0 and was_late(last) and kept_up(last)):
                        break
                    last["phase"] = "discarded"
                    retries -= 1
        if load.has_curve:
            self.add_curve(measured)
        return measured

    def warm_up(self, measured: Measured) -> None:
        load, seconds = measured.load, max(1, self.options.seconds // 2)
        for side in load.sides:
            # At a low rate, Kafka's cost would look flat long before its code is compiled.
            self.add_run(measured, "first", side, None if load.command.startswith(SINGLES) else load.rate, seconds)
        for side in load.peers:
            for _ in range(max(1, self.options.warm_up // seconds)):
                self.add_run(measured, "warm-up", side, load.rate, seconds)
                self.warm_up_seconds += seconds
                if self.warm_up_seconds >= NEW_JVM_SECONDS and is_flat(measured.of("warm-up", side)):
                    break
        self.add_run(measured, "warm-up", RIVERRUN, load.rate, seconds)

    def add_curve(self, measured: Measured) -> None:
        sides = list(measured.load.sides)
        for rate in CURVE_RATES:
            for _ in range(max(1, self.options.pairs // 2)):
                sides.reverse()
                for side in sides:
                    self.add_run(measured, "curve", side, rate, min(3, self.options.seconds))
            sides = [it for it in sides if measured.point(it, rate)]

    def add_run(self, measured: Measured, phase: str, side: str, rate: int | None, seconds: int) -> Run:
        load, topic = measured.load, f"versus-{time.time_ns()}"
        words = f"{load.command} --seconds {seconds} --rate {rate or 'max'} --warm-up {LEAD_IN_SECONDS}"
        if has_topic := load.command.startswith("run"):
            # The generator would delete a topic of its own, whose dirty pages the kernel then never writes.
            words += f" --topic {topic} --replication-factor {load.nodes} --no-read-back"
            words += "".join(f" --topic-config {it}" for it in TOPIC_CONFIGS.get(side, ()))
        if load.has_backlog and rate:
            words += f" --backlog {CATCH_UP_GROUPS * rate * seconds}KiB"
        if load.command.startswith(SINGLES) and not rate:
            # A closed loop would otherwise fill its batches.
            words += " --batch-size 100"
        self.settle()
        before = kernel_threads()
        result = self.generate(side, words, is_paced=rate is not None and not load.has_backlog)
        ended = time.monotonic()
        kernel = write_back(before) * seconds / (seconds + LEAD_IN_SECONDS)
        result["write_back_s"] = round(time.monotonic() - ended, 3)
        if has_topic:
            if (label := result["topic"].get("durability")) != DURABILITY[side]:
                sys.exit(f"versus-kafka: the durability of {side} is {label}")
            run(self.options.riverrun, "topic", "delete", topic, "-b", self.cluster(side).address, *self.client)
        found = {"phase": phase, "side": side, "rate": rate, "planned_s": seconds, **extract(result, load.unit, kernel)}
        measured.runs.append(found)
        shown = f"{cost(found):.3g} CPU-s per {load.unit}" if found["work"] else "no work"
        print(f"  {phase}, {side}, rate {rate or 'max'}: {shown}", *found["findings"], file=sys.stderr)
        if not found["work"] and phase in ("warm-up", "pair"):
            sys.exit(f"versus-kafka: {side} has completed no work")
        return found

    def generate(self, side: str, words: str, is_paced: bool) -> Run:
        cluster = self.cluster(side)
        priority = ["chrt", "--fifo", "1"] if is_paced and not self.options.normal_priority else []
        target = ["--broker", cluster.address, "--pid", ",".join(map(str, cluster.pids)), *self.client]
        command = [*priority, self.options.bench, *words.split(), *target, "--json"]
        done = subprocess.run(command, capture_output=True, text=True, timeout=self.options.seconds + 300)
        result = json.loads(done.stdout or "null")
        # An overloaded broker is a result, but a lost record is not.
        if not result or any(it["effect"] in ("failed", "interrupted") for it in result["findings"]):
            sys.exit(f"versus-kafka: {side}: {done.stderr.strip()}")
        return result

    def cluster(self, side: str) -> Cluster:
        return self.clusters[side.split()[0]]

    def settle(self) -> None:
        """Gives the deletion of a topic and Kafka's JIT compiler up to 10 s to finish."""
        pids = [pid for it in self.clusters.values() for pid in it.pids]
        for _ in range(25):
            before = sum(map(cpu_seconds, pids))
            time.sleep(0.4)
            if sum(map(cpu_seconds, pids)) - before < 0.025 * len(pids):
                break
        os.sync()


def extract(result: Run, unit: str, kernel_cpu_s: float) -> Run:
    figures = {
        "seconds": result["seconds"],
        "work": result["bytes"] / GIB if unit == "GiB" else result["latency"]["count"],
        "broker_cpu_s": result["broker"]["cpu_s"],
        "kernel_cpu_s": kernel_cpu_s,
        "generator_cpu_s": result["generator_cpu_s"],
        "other_cpu_s": result["machine"]["other_cpu_s"],
        "steal_s": result["machine"]["steal_s"],
        "resident_gib": result["broker"]["resident_bytes_after"] / GIB,
        "read_gib": result["broker"]["storage_read_bytes"] / GIB,
        "written_gib": result["broker"]["storage_write_bytes"] / GIB,
    }
    found: Run = {name: float(f"{value:.6g}") for name, value in figures.items()}
    found |= {
        it: result[it]
        for it in ("date", "records", "batches", "requests", "slip", "backlog", "write_back_s")
        if it in result
    }
    for name in ("latency", "end_to_end"):
        if result.get(name):
            found[f"{name}_us"] = {it: round(result[name][f"{it}_us"]) for it in ("p50", "p99", "p999", "max")}
    if isinstance(topic := result.get("topic"), dict):
        found["durability"] = topic.get("durability")
    return found | {"findings": {it["kind"]: it["effect"] for it in result["findings"]}}


@contextmanager
def brokers(options: Namespace, nodes: int, has_tls: bool) -> Iterator[Brokers]:
    with ExitStack() as stack:
        home = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="versus-kafka.", dir=options.data)))
        flags, client, settings = [], [], list(KAFKA_SETTINGS)
        if has_tls:
            flags, client = tls_settings(home)
            settings += [it for it in (*flags, *client[1].read_text().splitlines()) if it.startswith("ssl.")]
            settings.append("listener.security.protocol.map=PLAINTEXT:SSL,CONTROLLER:PLAINTEXT")
        if nodes == 1:
            own = server(options.riverrun, options.bench, home, ["--set", NO_JOIN_DELAY, *flags], client)
            peer = kafka(options.bench, home, settings, client)
        else:
            own, peer = cluster(options, home / "riverrun", NO_JOIN_DELAY), cluster(options, home / "kafka", *settings)
        yield Brokers(options, {RIVERRUN: stack.enter_context(own), KAFKA: stack.enter_context(peer)}, client)


@contextmanager
def cluster(options: Namespace, home: Path, *settings: str) -> Iterator[Cluster]:
    environment = os.environ | {"RIVERRUN": str(options.riverrun)}
    subprocess.run([ROOT / "bench/nodes", home.name, home, *settings], check=True, env=environment)
    with ExitStack() as stack:
        pids = [stack.enter_context(process(it)).pid for it in home.glob("?/run")]
        address = (home / "1/address").read_text().strip()
        create = [options.riverrun, "topic", "create", "started", "--replication", 3, "-b", address]
        wait_for(f"three nodes of {home.name}", lambda: succeeds(*create))
        yield Cluster(address, pids)
