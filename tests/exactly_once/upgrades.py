"""Upgrades from a release that already has transactions."""

import json
import socket
import struct
import subprocess
from collections import Counter
from pathlib import Path
from typing import Any

from harness.driver import expect
from launcher import SECONDS, Nodes, until

INIT_PRODUCER_ID = 22
ADD_PARTITIONS_TO_TXN = 24


def has_command(binary: str, name: str) -> bool:
    return subprocess.run([binary, name, "--help"], capture_output=True).returncode == 0


def check(nodes: Nodes, earlier: str, tools: Path) -> None:
    """The nodes run the earlier release at first."""
    # The release that added mirrors also stopped beginning a transaction before the previous one is complete.
    kill_in_every_state(nodes, can_overlap=not has_command(earlier, "mirror"))
    roll_under_load(nodes, earlier, tools)


def kill_in_every_state(nodes: Nodes, *, can_overlap: bool) -> None:
    """The nodes are killed with transactions in every state, and the new release finishes them."""
    safe, fragile = nodes.topic("safe"), "fragile"
    nodes.run_ok("topic", "create", fragile, "--partitions", 1, "--replication", 1)
    nodes.run_ok("produce", safe, "--transactional-id", "complete", given="complete\n")
    nodes.run_ok("produce", safe, "--transactional-id", "empty")
    topics = {"aborted": safe, "ongoing": safe, "committing": fragile, "aborting": fragile, "carried": fragile}
    running = {name: begin(nodes, name, topic) for name, topic in topics.items()}
    try:
        nodes.run_ok("txn", "abort", "aborted")
        if nodes.count > 1:
            # The markers cannot be written while their partition is offline.
            described = json.loads(nodes.run_ok("topic", "describe", fragile, "-o", "json"))
            nodes.kill(described["partitions"][0]["leader"])
            until(lambda: all(describe(nodes, name) for name in topics), "every ID has a coordinator")
        for name in ("committing", "carried"):
            running[name].communicate(timeout=SECONDS)
            expect(running[name].returncode == 0, f"{name} did not commit")
        until(lambda: replace(nodes, "aborting").endswith(("Abort", "Empty")), "the transaction is aborted")
        if can_overlap:
            until(lambda: add_partition(nodes, "carried", safe) == "Ongoing", "the next transaction begins")
        nodes.kill_all()
    finally:
        for process in running.values():
            process.kill()
            process.wait()
    nodes.start_all()
    nodes.await_health()
    for name in ("ongoing", "carried") if can_overlap else ("ongoing",):
        until(lambda: describe(nodes, name).get("state") == "Ongoing", f"{name} is still open")
    for name in (*topics, "complete", "empty"):
        nodes.run_ok("produce", safe, "--transactional-id", name, given="next\n")
    until(lambda: nodes.committed(safe).count("next") == len(topics) + 2, "the next transactions are visible")
    visible = sorted(set(nodes.committed(safe) + nodes.committed(fragile)))
    expect(visible == ["carried", "committing", "complete", "next"], f"read_committed has {visible}")


def begin(nodes: Nodes, name: str, topic: str) -> subprocess.Popen[str]:
    """Starts a producer that writes its name, and commits when its input ends."""
    options = ["--transactional-id", name, "--transaction-timeout", "10m", "-b", nodes.bootstrap]
    command = [nodes.riverrun, "produce", topic, *options, "-o", "json"]
    process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.DEVNULL, text=True)
    print(name, file=process.stdin, flush=True)
    until(lambda: name in nodes.run("consume", topic, "--exit").stdout.split(), f"{name} has written")
    return process


def describe(nodes: Nodes, name: str) -> dict[str, Any]:
    return json.loads(nodes.run("txn", "describe", name, "-o", "json").stdout or "{}")


def replace(nodes: Nodes, name: str) -> str:
    """Sends InitProducerId for a new instance, and returns the ID's state."""
    send_to_all(nodes, INIT_PRODUCER_ID, string(name) + struct.pack(">i", 60_000))
    return describe(nodes, name).get("state", "")


def add_partition(nodes: Nodes, name: str, topic: str) -> str:
    """Begins another transaction in the producer's epoch, and returns the ID's state."""
    if producer := describe(nodes, name):
        identity = struct.pack(">qh", producer["producer_id"], producer["producer_epoch"])
        partitions = struct.pack(">i", 1) + string(topic) + struct.pack(">ii", 1, 0)
        send_to_all(nodes, ADD_PARTITIONS_TO_TXN, string(name) + identity + partitions)
    return describe(nodes, name).get("state", "")


def send_to_all(nodes: Nodes, key: int, body: bytes) -> None:
    """Sends version 0 of a request to each running node. The response would wait for the markers."""
    request = struct.pack(">hhi", key, 0, 0) + string("upgrade") + body
    for node, address in nodes.addresses.items():
        if nodes.processes[node].poll() is None:
            host, port = address.split(":")
            with socket.create_connection((host, int(port))) as connection:
                connection.sendall(struct.pack(">i", len(request)) + request)


def string(text: str) -> bytes:
    return struct.pack(">h", len(text)) + text.encode()


def roll_under_load(nodes: Nodes, earlier: str, tools: Path) -> None:
    """The nodes go back to the earlier release and are upgraded again, one by one, while transactions run."""
    topic, log = nodes.topic("load", 3), nodes.scratch / "commits"
    command = [tools / "python/bin/python", Path(__file__).with_name("back_to_back.py"), nodes.bootstrap, topic]
    with log.open("w") as output:
        load = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=output)

    def count_commits() -> int:
        expect(load.poll() is None, "the producer has failed")
        return log.read_text().count("\n")

    def await_commits() -> None:
        wanted = count_commits() + 20
        until(lambda: count_commits() >= wanted, "transactions are committed")

    try:
        await_commits()
        for binary in (earlier, None):
            for node in nodes.addresses:
                nodes.restart(node, binary)
                nodes.await_health()
                await_commits()
        load.communicate(timeout=SECONDS)
    finally:
        load.kill()
    expect(load.wait() == 0, "the producer has failed")
    committed = Counter({number: int(count) for number, count in map(str.split, log.read_text().splitlines())})
    until(lambda: json.loads(nodes.run_ok("txn", "list", "--topic", topic, "-o", "json")) == [], "no marker is missing")
    read = Counter(nodes.committed(topic))
    expect(read == committed, f"lost: {committed - read}; not committed: {read - committed}")
