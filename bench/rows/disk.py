"""The rows on a disk with a cap on its bandwidth and operations."""

import json
import os
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

from .processes import Cluster, node, process, run, succeeds, three_nodes, wait_for
from .session import BATCHES, MIB

CAP_BYTES, CAP_WRITES = 125 * MIB, 3000


def capped(session):
    for partitions, connections, batches in session.options.shapes:
        flags = ["--partitions", partitions, "--connections", connections, "--batches-per-request", batches]

        def produce(binary, flags=flags):
            with node_on_capped_disk(session, binary) as cluster:
                return session.load(cluster, "produce", *flags)

        [results] = session.alternate(produce)
        title = f"{partitions} partition(s), {connections} connection(s), 5 requests of {batches} batch(es)"
        share = results["wire_mib_per_second"] / (CAP_BYTES / MIB)
        session.show(f"share of the disk's cap: {title}", share)
        session.save(f"{partitions}x{connections}x{batches}", share)
        session.show("bytes written per byte produced", results["broker"]["storage_write_bytes"] / results["bytes"])


def neighbour(session):
    def paced(binary):
        with node_on_capped_disk(session, binary, "--cores", 1) as cluster:
            words = [session.options.bench, "produce", "--broker", cluster.address, "--seconds", 3600]
            with process(*words, stdout=subprocess.DEVNULL) as producer:
                result = session.load(cluster, "open-loop", "--rate", 100)
                if producer.poll() is not None:
                    sys.exit("hardware: the saturating producer has failed")
                return result

    [results] = session.alternate(paced)
    title = "p99 in ms at 100 single records a second beside a saturating producer"
    session.show(title, results["latency"]["p99_us"] / 1000)
    session.save("p99", results["latency"]["p99_us"])


def stability(session):
    """Fails if there is a fencing or a leader change while three nodes and busy processes overload the machine."""
    settings, cap = ["log.retention.check.interval.ms=5000"], session.options.cap
    for binary in session.options.binaries:
        with ExitStack() as running:
            mount, enter = running.enter_context(capped_disk(session.scratch, 16384 * MIB, cap * MIB))
            cluster = running.enter_context(three_nodes(binary, mount, 2, settings, preexec_fn=enter))
            limits = ["-c", f"segment.bytes={16 * MIB}", "-c", f"retention.bytes={16 * MIB}"]
            run(binary, "topic", "create", "load", "-p", 12, "-r", 3, *limits, "-b", cluster.address)
            for core in os.sched_getaffinity(0):
                running.enter_context(process("taskset", "-c", core, "sh", "-c", "while :; do :; done"))
            before = leader_epochs(binary, cluster, "load")
            began, written = time.monotonic(), bytes_written(mount)
            keys = {**BATCHES, "partitions": 12, "subscriptions": 1}
            result = session.workload(cluster, keys, "--topic", "load", "--no-read-back")
            share = (bytes_written(mount) - written) / (time.monotonic() - began) / (cap * MIB)
            changes = sum(leader_epochs(binary, cluster, "load")) - sum(before)
            lines = [line for log in cluster.logs for line in log.read_text().splitlines()]
        fencings = [line for line in lines if "a broker was silent" in line or "was fenced" in line]
        print(f"{session.options.seconds} s at {result['mib_per_second']:.0f} MiB/s with three replicas: {binary}")
        print(f"  the disk wrote {share:.0%} of its cap of {cap} MiB/s")
        print(f"  {len(fencings)} fencings, {changes} leader changes", flush=True)
        if fencings or changes:
            sys.exit("\n".join(["hardware: a false alarm", *lines]))


@contextmanager
def node_on_capped_disk(session, binary, *flags, writes=CAP_WRITES):
    """Runs a node on a new image, because the first write to a block of an image is the slowest."""
    seconds = session.options.seconds + session.options.warm_up
    with capped_disk(session.scratch, 2048 * MIB + CAP_BYTES * seconds * 5 // 4, writes=writes) as (mount, enter):
        with node(binary, mount, *flags, preexec_fn=enter) as cluster:
            yield cluster


@contextmanager
def capped_disk(
    parent: Path, size: int, cap: int = CAP_BYTES, writes: int = CAP_WRITES
) -> Iterator[tuple[Path, Callable[[], int]]]:
    """Yields a mounted ext4 file system, and a function that puts the calling process under its cap."""
    image, mount = parent / "disk.image", parent / "disk"
    with ExitStack() as undo:
        mount.mkdir()
        undo.callback(mount.rmdir)
        run("fallocate", "-l", size, image)
        undo.callback(image.unlink)
        run("mkfs.ext4", "-q", "-F", "-E", "nodiscard,lazy_itable_init=0,lazy_journal_init=0", "-N", 4096, image)
        device = run("losetup", "--find", "--show", "--direct-io=on", image).strip()
        undo.callback(run, "losetup", "--detach", device)
        # Without direct I/O, which losetup drops silently, the image's writes would stay in the page cache.
        is_direct = Path("/sys/block", Path(device).name, "loop/dio").read_text().strip() == "1"
        if not is_direct and run("stat", "-f", "-c", "%T", parent).strip() != "tmpfs":
            sys.exit(f"hardware: a loop device cannot use direct I/O in {parent}")
        run("mount", device, mount)
        # The kernel closes the files of a killed node shortly after it exits.
        undo.callback(wait_for, "umount", lambda: succeeds("umount", mount))
        number = f"{os.major(os.stat(device).st_rdev)}:{os.minor(os.stat(device).st_rdev)}"
        root = Path("/sys/fs/cgroup")
        if (root / "blkio").is_dir():
            root /= "blkio"
            limits = {"blkio.throttle.write_bps_device": cap, "blkio.throttle.write_iops_device": writes}
        else:
            limits = {"io.max": f"wbps={cap} wiops={writes}"}
        group = root / f"riverrun-hardware-{os.getpid()}"
        group.mkdir()
        undo.callback(wait_for, "the cgroup to empty", lambda: succeeds("rmdir", group))
        for name, limit in limits.items():
            (group / name).write_text(f"{number} {limit}")
        yield mount, lambda: (group / "cgroup.procs").write_text(str(os.getpid()))


def bytes_written(mount: Path) -> int:
    """Returns the bytes that the device of a file system has written."""
    device = os.stat(mount).st_dev
    return 512 * int(Path(f"/sys/dev/block/{os.major(device)}:{os.minor(device)}/stat").read_text().split()[6])


def leader_epochs(binary: Path, cluster: Cluster, topic: str) -> list[int]:
    described = json.loads(run(binary, "topic", "describe", topic, "--output", "json", "-b", cluster.address))
    return [partition["leader_epoch"] for partition in described["partitions"]]
