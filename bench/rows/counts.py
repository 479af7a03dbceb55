"""The rows that count copies, messages and system calls."""

import os
import re
import sys
import urllib.request
from contextlib import suppress
from pathlib import Path

from .processes import node, run, three_nodes
from .session import MIB, SINGLES

SHARDS = (2, 8, 32)

# Preloaded into a node. It adds up the sizes in a shared file. glibc's checked function does the copying, because a call
# to memmove would come back here. Copies of a small fixed size are inlined by the compiler and are not counted.
COPY_COUNTER = """
#include <fcntl.h>
#include <stdlib.h>
#include <sys/mman.h>
extern void *checked_move(void *, const void *, size_t, size_t) __asm__("__memmove_chk");
static size_t early, *total = &early;
__attribute__((constructor)) static void start(void) {
    total = mmap(0, sizeof *total, PROT_READ | PROT_WRITE, MAP_SHARED, open(getenv("COPY_COUNTER"), O_RDWR), 0);
}
void *memmove(void *to, const void *from, size_t size) {
    __atomic_fetch_add(total, size, __ATOMIC_RELAXED);
    return checked_move(to, from, size, size);
}
void *memcpy(void *, const void *, size_t) __attribute__((alias("memmove")));
"""


def copies(session):
    library, counter = session.scratch / "counter.so", session.scratch / "counter"
    run("cc", "-O2", "-fno-builtin", "-shared", "-fPIC", "-xc", "-", "-o", library, input=COPY_COUNTER)
    environment = {**os.environ, "LD_PRELOAD": str(library), "COPY_COUNTER": str(counter)}

    def copied(binary):
        counter.write_bytes(bytes(8))
        with node(binary, session.scratch, env=environment) as cluster:
            before = int.from_bytes(counter.read_bytes(), sys.byteorder)
            produced = session.load(cluster, "produce", "--no-read-back", warm_up=0)["bytes"]
            return (int.from_bytes(counter.read_bytes(), sys.byteorder) - before) / produced

    session.show("copies of a produced byte in user space, 64 KiB batches", *session.alternate(copied))


def counts(session):
    """On a busy machine one fetch returns several records, which lowers the counts. A lower rate is less affected."""
    rate, output = session.options.rate, session.scratch / "calls"
    keys = {**SINGLES, "partitions": 64, "rate": rate}
    for binary in session.options.binaries:
        print(f"per record at {rate:,} single records a second on 64 partitions with a consumer: {binary}")
        for cores in SHARDS:
            with node(binary, session.scratch, "--cores", cores, "--admin", "127.0.0.1:0") as cluster:
                idle = metric(cluster, "process_resident_memory_bytes")[0] / MIB
                run(binary, "topic", "create", "counted", "--partitions", 64, "-b", cluster.address)
                # perf counts the node's system calls for as long as the generator runs.
                perf = [
                    "perf",
                    "stat",
                    "-x,",
                    "-e",
                    "raw_syscalls:sys_enter",
                    "-p",
                    cluster.pids[0],
                    "-o",
                    output,
                    "--",
                ]
                result = session.workload(cluster, keys, "--topic", "counted", "--no-read-back", warm_up=0, prefix=perf)
                requests = metric(cluster, "riverrun_shard_requests_total")
                rounds = sum(metric(cluster, "riverrun_journal_rounds_total"))
            records, note = result["records"], "" if result["slip"]["valid"] else "; the generator was late"
            calls = int(re.search(r"^(\d+),", output.read_text(), re.M)[1])
            print(
                f"  {cores:2} shards: {sum(requests) / records:.2f} requests between shards"
                f" ({requests[0] / sum(requests):.0%} to shard 0), {calls / records:.1f} system calls,"
                f" {rounds / records:.2f} journal writes; {idle:.0f} MiB idle{note}",
                flush=True,
            )


def connections(session):
    for binary in session.options.binaries:
        print(f"connections among three nodes with 256 partitions: {binary}")
        for cores in SHARDS:
            with three_nodes(binary, session.scratch, cores) as cluster:
                run(binary, "topic", "create", "all", "--partitions", 256, "--replication", 3, "-b", cluster.address)
                session.workload(cluster, {**SINGLES, "partitions": 256}, "--topic", "all", warm_up=0)
                print(f"  {cores:2} shards: {connections_between(cluster.pids)}", flush=True)


def metric(cluster, name):
    """Returns the samples of a metric, in the order of the shards."""
    with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(f"{cluster.admin}/metrics") as page:
        return [float(value) for value in re.findall(rf"^{name}(?:{{.*}})? (\S+)$", page.read().decode(), re.M)]


def connections_between(pids):
    """Counts the TCP connections that have both ends in these processes."""
    owned = set()
    for link in (link for pid in pids for link in Path(f"/proc/{pid}/fd").iterdir()):
        with suppress(FileNotFoundError):
            owned.add(os.readlink(link))
    rows = [line.split() for line in Path("/proc/net/tcp").read_text().splitlines()[1:]]
    ends = {(row[1], row[2]) for row in rows if f"socket:[{row[9]}]" in owned}
    return sum((remote, local) in ends for local, remote in ends) // 2
