"""Samples the resources that the cluster uses, and judges whether they are flat in the second half of a run."""

import os
import statistics
import struct
import threading
from collections.abc import Callable, Iterator
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

# The value of each figure, by its name and its owner, which is a node or the store.
Sample = dict[tuple[str, str], float]

KIB, MIB = 1 << 10, 1 << 20
# Each quarter of a run needs enough samples for a median.
SAMPLES_MIN = 20
# The length of the state in the metadata log's snapshot (docs/formats/metadata_log.md).
SNAPSHOT_STATE = struct.Struct("<4s68xQ")


@dataclass(frozen=True)
class Limit:
    """How much a figure may rise: by a fraction of its earlier value, plus a constant."""

    fraction: float
    constant: float
    # Whether the figure rises and falls only a few times in a run, so that only its peaks can be compared.
    is_cyclic: bool = False


LIMITS = {
    "memory (MiB)": Limit(0.05, 4),
    "descriptors": Limit(0.05, 8),
    "threads": Limit(0, 2),
    "files": Limit(0.05, 15),
    "objects": Limit(0.05, 10),
    "metadata log (KiB)": Limit(0.3, 0, is_cyclic=True),
    "metadata snapshot (KiB)": Limit(0.1, 2, is_cyclic=True),
}


class Processes:
    """Reads the nodes' memory, descriptors and threads each second.

    Workers and buffers come and go with the load, so a single reading varies by more than the limits allow.
    """

    def __init__(self, pids: Callable[[], dict[int, int]]) -> None:
        self.pids, self.stopped = pids, threading.Event()
        self.readings: list[Sample] = []

    def watch(self) -> None:
        while not self.stopped.wait(1):
            for node, pid in self.pids().items():
                # A fault may have ended the process.
                with suppress(OSError, KeyError):
                    self.readings.append(of_process(node, pid))

    def take_means(self) -> Sample:
        """Returns the means since the last call. Every node must be running."""
        readings, self.readings = self.readings, []
        readings += [of_process(*it) for it in self.pids().items()]
        keys = sorted({key for it in readings for key in it})
        return {key: statistics.fmean(it[key] for it in readings if key in it) for key in keys}


def of_process(node: int, pid: int) -> Sample:
    status = dict(line.split(":", 1) for line in Path(f"/proc/{pid}/status").read_text().splitlines())
    figures = {
        "memory (MiB)": int(status["VmRSS"].split()[0]) * KIB / MIB,
        "descriptors": len(os.listdir(f"/proc/{pid}/fd")),
        "threads": int(status["Threads"]),
    }
    return {(name, f"node {node}"): value for name, value in figures.items()}


def of_directory(node: int, data: Path) -> Sample:
    with (data / "metadata/log-00000000000000000000").open("rb") as log:
        magic, state_size = SNAPSHOT_STATE.unpack(log.read(SNAPSHOT_STATE.size))
        log_size = log.seek(0, os.SEEK_END)
    assert magic == b"rrmu", "the metadata log has an unknown format"
    figures = {
        "files": sum(len(folders) + len(files) for _, folders, files in os.walk(data)),
        "metadata log (KiB)": log_size / KIB,
        "metadata snapshot (KiB)": state_size / KIB,
    }
    return {(name, f"node {node}"): value for name, value in figures.items()}


def of_store(store: Path) -> Sample:
    return {("objects", "store"): sum(len(files) for _, _, files in os.walk(store))}


def growth(samples: list[Sample]) -> Iterator[str]:
    """Yields a line for each figure that is not shown to be flat."""
    if len(samples) < SAMPLES_MIN:
        yield f"{len(samples)} samples are too few to show that anything is flat"
        return
    half, last_quarter = len(samples) // 2, len(samples) * 3 // 4
    for name, owner in samples[0]:
        limit, values = LIMITS[name], [sample[name, owner] for sample in samples]
        if limit.is_cyclic:
            before, after = max(values[:half]), max(values[half:])
            what = f"the peak is {before:.0f} in the first half and {after:.0f} in the second"
        else:
            before, after = statistics.median(values[half:last_quarter]), statistics.median(values[last_quarter:])
            what = f"the median is {before:.0f} in the third quarter and {after:.0f} in the fourth"
        # A figure of zero was not measured, or its load has not worked.
        if not before or not after or after > before * (1 + limit.fraction) + limit.constant:
            yield f"not flat: {name} of {owner}: {what}"


def table(columns: dict[str, Sample]) -> Iterator[str]:
    yield f"{'':32}" + "".join(f"{heading:>12}" for heading in columns)
    for name, owner in sorted(next(iter(columns.values())), key=lambda it: list(LIMITS).index(it[0])):
        yield f"{name:24}{owner:8}" + "".join(f"{sample[name, owner]:12.0f}" for sample in columns.values())
