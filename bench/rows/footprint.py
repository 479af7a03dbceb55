"""The rows on a node's start, its memory, and reads from disk."""

import resource
import time

from .processes import node, run
from .session import MIB


def idle(session):
    # The generator holds 10,000 connections, and inherits this limit.
    _, files_max = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (files_max, files_max))

    def measure(binary):
        began = time.monotonic()
        with node(binary, session.scratch) as cluster:
            start_ms = (time.monotonic() - began) * 1000
            resident = int(run("ps", "-o", "rss=", "-p", cluster.pids[0])) / 1024
            return session.generate(cluster, "idle", "--seconds", 0) | {"start_ms": start_ms, "resident": resident}

    [results] = session.alternate(measure)
    session.show("ms until a new node listens", results["start_ms"])
    session.show("MiB resident then", results["resident"])
    session.show("KiB for each of 10,000 idle connections", results["resident_bytes_per_connection"] / 1024)
    for name in ("start_ms", "resident", "resident_bytes_per_connection"):
        session.save(name, results[name])


def cold(session):
    def load(cluster):
        # A node reads a range through the page cache once it has been read often.
        history = ["--topic", "history", "--no-read-back"]
        session.generate(cluster, "produce", *history, "--bytes", "1GiB", "--seconds", 240)
        fetch = ["fetch", *history, "--cold", cluster.data]
        tail = ["cold", "--history-topic", "history", "--data", cluster.data, "--pairs", 1]
        return {
            "one": session.generate(cluster, *fetch),
            "eight": session.generate(cluster, *fetch, "--connections", 8, "--reads", "whole"),
            "tail": session.generate(cluster, *tail, "--seconds", session.options.seconds),
        }

    [results] = session.alternate(session.on_new_node(load))
    session.show("MiB/s fetched from disk", results["one"]["mib_per_second"])
    session.show("CPU-s per GiB fetched from disk", results["one"]["broker"]["cpu_s_per_gib"])
    session.show("peak MiB with eight readers of 1 GiB", results["eight"]["broker"]["resident_bytes_peak"] / MIB)
    disturbed, quiet = (results["tail"][it]["p50_us"] for it in ("disturbed", "quiet"))
    session.show("a tail consumer's p50 in us while another topic is read from disk", disturbed)
    session.show("the same against no reader", disturbed / quiet)
