"""Runs loads against the binaries in alternating order, and prints their figures."""

import json
import statistics
import subprocess
import sys
from dataclasses import dataclass
from functools import cached_property

from .processes import node, run

MIB = 1 << 20
BATCHES = {"rate": "max", "record-size": "1KiB", "batch-size": "64KiB", "partitions": 16}
SINGLES = {"rate": 1000, "record-size": 100, "subscriptions": 1}


@dataclass
class Samples:
    """A list of measurements for each binary, with one for each repetition."""

    lists: list[list]

    def map(self, function):
        return Samples([[function(it) for it in each] for each in self.lists])

    def __getitem__(self, key):
        return self.map(lambda it: it[key])

    def __truediv__(self, other):
        if not isinstance(other, Samples):
            return self.map(lambda it: it / other)
        return Samples([[a / b for a, b in zip(*pair)] for pair in zip(self.lists, other.lists)])


class Session:
    def __init__(self, options, scratch):
        self.options, self.scratch = options, scratch

    def generate(self, cluster, *words, prefix=()):
        """Runs the load generator under the command `prefix`, and returns its result."""
        pids = ",".join(map(str, cluster.pids))
        words = [*prefix, self.options.bench, *words, "--json", "--broker", cluster.address, "--pid", pids]
        done = subprocess.run(list(map(str, words)), capture_output=True, text=True)
        # Exit code 3 means that the generator was late, which affects only the latencies.
        if done.returncode not in (0, 3) or not done.stdout:
            sys.exit(f"hardware: {done.stderr.strip()}")
        return json.loads(done.stdout)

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
            for measure, binary, results in steps[:: -1 if repetition % 2 else 1]:
                run("sync", "-f", self.scratch)
                results.append(measure(binary))
        return found

    def show(self, title, samples, floor=None):
        """Prints a figure of each binary, its ratio to that of the first binary, and its multiple of the floor."""
        print(title if floor is None else f"{title}; floor {number(floor)}")
        first = samples.lists[0]
        for binary, values in zip(self.options.binaries, samples.lists):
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
