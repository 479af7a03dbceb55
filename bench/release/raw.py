"""The file of raw results. Its first line describes the setup, and each further one has a load or one of its runs."""

import json
from dataclasses import asdict, dataclass, field
from pathlib import Path
from statistics import median
from typing import Any

from .loads import Load

Run = dict[str, Any]
FLAT_RUNS, FLAT_FACTOR = 3, 1.05


@dataclass
class Measured:
    load: Load
    runs: list[Run]

    def of(self, phase: str, side: str) -> list[Run]:
        return [it for it in self.runs if (it["phase"], it["side"]) == (phase, side)]

    def point(self, side: str, rate: int) -> list[Run]:
        """Returns the runs of a curve at one rate, or none unless the broker kept up in most of them."""
        runs = [it for it in self.of("curve", side) if it["rate"] == rate]
        return [it for it in runs if it["work"]] if 2 * sum(map(kept_up, runs)) > len(runs) else []


@dataclass
class Raw:
    setup: dict[str, Any]
    loads: dict[str, Measured] = field(default_factory=dict)

    @staticmethod
    def read(file: Path) -> "Raw":
        setup, *lines = map(json.loads, file.read_text().splitlines())
        raw = Raw(setup)
        for line in lines:
            name = line.pop("load")
            if name in raw.loads:
                raw.loads[name].runs.append(line)
            else:
                raw.loads[name] = Measured(Load(**line | {"sides": tuple(line["sides"])}), [])
        return raw

    def write(self, file: Path) -> None:
        lines = [self.setup]
        for name, measured in self.loads.items():
            lines += [{"load": name, **it} for it in (asdict(measured.load), *measured.runs)]
        new = file.with_name(f"{file.name}.new")
        new.write_text("".join(json.dumps(it, separators=(",", ":")) + "\n" for it in lines))
        new.replace(file)


def cost(run: Run) -> float:
    """Returns the CPU seconds for a unit of work."""
    return (run["broker_cpu_s"] + run["kernel_cpu_s"]) / run["work"]


def is_flat(runs: list[Run]) -> bool:
    """Returns whether the last runs are no longer clearly cheaper than those before them."""
    costs = [cost(it) for it in runs[-2 * FLAT_RUNS :]]
    # An overloaded broker has a constant cost too.
    if len(costs) < 2 * FLAT_RUNS or not all(map(kept_up, runs[-FLAT_RUNS:])):
        return False
    return median(costs[:FLAT_RUNS]) <= FLAT_FACTOR * median(costs[FLAT_RUNS:])


def was_late(run: Run) -> bool:
    return "doubtful" in run["findings"].values()


def kept_up(run: Run) -> bool:
    # The generator has no finding for offset commits that queue up, but such a run lasts longer than its schedule.
    # A run with a backlog has no fixed length.
    if run["rate"] and not run.get("backlog") and run["seconds"] > 1.05 * run["planned_s"]:
        return False
    return set(run["findings"].values()) <= {"note", "doubtful"}
