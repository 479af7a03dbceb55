"""Runs loads against the binaries in alternating order, and prints their figures."""

import json
import statistics
import subprocess
import sys
from argparse import Namespace
from collections.abc import Callable
from dataclasses import dataclass
from functools import cached_property
from pathlib import Path

from . import results
from .processes import node, run

MIB = 1 << 20
BATCHES = {"rate": "max", "record-size": "1KiB", "batch-size": "64KiB", "partitions": 16}
SINGLES = {"rate": 1000, "record-size": 100, "subscriptions": 1}


@dataclass
class Samples:
    """A list of measurements for each binary, with one for each repetition. An invalid one is None."""

    lists: list[list]

    def map(self, function):
        return Samples([[None if it is None else function(it) for it in each] for each in self.lists])

    def __getitem__(self, key):
        return self.map(lambda it: it[key])

    def __truediv__(self, other):
        if not isinstance(other, Samples):
            return self.map(lambda it: it / other)
        sides = zip(self.lists, other.lists)
        return Samples([[None if None in (a, b) else a / b for a, b in zip(*pair)] for pair in sides])


class Session:
    def __init__(self, options: Namespace, scratch: Path, tries: int | None = None) -> None:
        """Without `tries`, `alternate` keeps invalid runs, and its caller must report them."""
        self.options, self.scratch, self.tries = options, scratch, tries
        self.invalid_runs = 0

    def generate(self, cluster, *words, prefix=()):
        """Runs the load generator under the command `prefix`, and returns its result."""
        pids = ",".join(map(str, cluster.pids))
        words = [*prefix, self.options.bench, *words, "--json", "--broker", cluster.address, "--pid", pids]
        done = subprocess.run(list(map(str, words)), capture_output=True, text=True)
        # Exit code 3 means that the generator was late, which the result says too.
        if done.returncode not in (0, 3) or not done.stdout:
            sys.exit(f"hardware: {done.stderr.strip()}")
        result = json.loads(done.stdout)
        valid = results.checked(result)
        self.invalid_runs += valid is None
        return valid or result

    def load(self, cluster, *words, warm_up=None, prefix=()):
        warm_up = self.options.warm_up if warm_up is None else warm_up
        return self.generate(cluster, *words, "--seconds", self.options.seconds, "--warm-up", warm_up, prefix=prefix)

    def workload(self, cluster, keys, *flags, **options):
        path = self.scratch / "workload.toml"
        path.write_text("".join(f"{key} = {json.dumps(value)}\n" for key, value in keys.items()))
        return self.load(cluster, "run", path, *flags, **options)

    def on_new_node(self, load, *flags):
        """Returns a measurement that passes a new node to `load`."""

        def measure(binary):
            with node(binary, self.scratch, *flags) as cluster:
                return load(cluster)

        return measure

    def alternate(self, *measurements):
        """Calls each measurement with each binary, in reverse order in every other repetition.

        Returns the `Samples` of each measurement.
        """
        binaries = self.options.binaries
        found = [Samples([[] for _ in binaries]) for _ in measurements]
        steps = [
            (measure, binary, samples.lists[index])
            for index, binary in enumerate(binaries)
            for measure, samples in zip(measurements, found)
        ]
        for repetition in range(self.options.repetitions):
            for measure, binary, values in steps[:: -1 if repetition % 2 else 1]:
                # A figure with an invalid repetition has no value, so the others would be wasted.
                values.append(None if None in values else self.until_valid(measure, binary))
        return found

    def until_valid(self, measure: Callable[[Path], object], binary: Path) -> object:
        """Repeats a measurement until all of its runs are valid. Returns None when it has had its tries."""
        for _ in range(self.tries or 1):
            run("sync", "-f", self.scratch)
            before = self.invalid_runs
            value = measure(binary)
            if self.invalid_runs == before or not self.tries:
                return value
            print("(an invalid run is discarded)", flush=True)
        return None

    def save(self, name: str, *sides: Samples) -> None:
        if self.options.json:
            results.save(self.options.json, name, [values for it in sides for values in it.lists])

    def show(self, title, samples, floor=None):
        """Prints a figure of each binary, its ratio to that of the first binary, and its multiple of the floor."""
        print(title if floor is None else f"{title}; floor {number(floor)}")
        first = samples.lists[0]
        for binary, values in zip(self.options.binaries, samples.lists):
            if None in values:
                print(f"  no value, because a run was invalid in all {self.tries} tries: {binary}", flush=True)
                continue
            parts = [spread(values)]
            if floor:
                parts.append(f"{statistics.median(values) / floor:.1f} x the floor")
            if values is not first and all(first):
                parts.append(f"{spread([a / b for a, b in zip(values, first)])} x the first")
            print(f"  {', '.join(parts)}: {binary}", flush=True)

    def floor(self, compose):
        """Returns the floor that `compose` computes from the result of `riverrun-bench floor`, if floors are wanted."""
        return compose(self.floors) if self.options.floors else None

    @cached_property
    def floors(self):
        return json.loads(run(self.options.bench, "floor", "--data", self.scratch, "--json", "-"))


def number(value):
    return f"{value:.3g}" if value < 100 else f"{value:.0f}"


def spread(values):
    return f"{number(statistics.median(values))} ({number(min(values))}-{number(max(values))})"
