"""Writes the saved figures between the pairs of `<!-- figures: NAME -->` in the pages."""

import math
import re
import textwrap
from collections.abc import Callable, Iterable
from dataclasses import dataclass
from pathlib import Path
from statistics import median
from typing import Any

from .saved import Figure, Saved

PAGES = ("README.md", "docs/PERFORMANCE.md", "bench/results/README.md")
MARKED = re.compile(r"^(<!-- figures: (\S+) -->\n).*?^\1", re.M | re.S)
RATES = (1000, 2000, 4000, 8000, 16000)
DISKS = {"tail": "the machine's disk", "tail-capped": "capped at 1,000 writes a second", "tail-memory": "in memory"}
# What a saved value is divided by. Latencies are saved in microseconds.
DIVISORS = {"ms": 1000, "KiB": 1024, "%": 0.01}


@dataclass
class Row:
    label: str
    group: str
    name: str
    unit: str


# The headings and the rows of each table with one figure in a row.
TABLES = {
    "costs": (
        ["figure", "value", "baseline", "ratio"],
        [
            Row("`cargo install` against this build: CPU per GiB produced", "plain", "batched", "s"),
            Row("the same: CPU per unbatched record", "plain", "unbatched", "µs"),
            Row("three nodes against one: total CPU per GiB produced", "replicated", "batched", "s"),
            Row("TLS against plaintext: CPU per GiB produced", "tls", "batched", "s"),
            Row("CPU per GiB fetched over TLS", "tls", "fetch", "s"),
            Row("1,000 partitions against one: requests of 1 KiB a second", "partitions", "rate", ""),
        ],
    ),
    "fallback": (
        ["figure", "threads", "io_uring", "ratio"],
        [
            Row("CPU per GiB produced", "fallback", "batched", "s"),
            Row("CPU per unbatched record", "fallback", "unbatched", "µs"),
            Row("CPU per GiB fetched", "fallback", "fetch", "s"),
        ],
    ),
    "tiered": (
        ["figure", "tiered", "local", "ratio"],
        [
            Row("CPU per GiB produced, over HTTPS", "tiered", "CPU-s per GiB produced and tiered over HTTPS", "s"),
            Row("the same over HTTP", "tiered", "CPU-s per GiB produced and tiered", "s"),
            Row("CPU per GiB fetched cold, over HTTP", "tiered", "CPU-s per GiB fetched from the store", "s"),
        ],
    ),
    "capped": (
        ["figure", "median and range"],
        [
            Row("share of the bandwidth: 8 connections to 16 partitions", "capped", "16x8x1", "%"),
            Row("the same with one connection", "capped", "16x1x1", "%"),
            Row("p99 of 100 records a second beside a saturating producer on its shard", "neighbour", "p99", "ms"),
        ],
    ),
    "idle": (
        ["figure", "median and range"],
        [
            Row("milliseconds until a new node listens", "idle", "start_ms", ""),
            Row("its resident memory", "idle", "resident", "MiB"),
            Row("memory for each of 10,000 idle connections", "idle", "resident_bytes_per_connection", "KiB"),
        ],
    ),
    "failover": (
        ["fault of the leader", "outage: median and range"],
        [
            Row("it is killed", "failover", "leader-killed", "s"),
            Row("it is killed, and was also the controller", "failover", "controller-and-leader-killed", "s"),
            Row("it receives SIGTERM", "failover", "leader-ended", "s"),
            Row("it receives SIGSTOP", "failover", "leader-stopped", "s"),
        ],
    ),
}


def write(saved: Saved, root: Path) -> list[str]:
    """Returns a line for each figure that has no value. Changes nothing unless each part has its place in a page."""
    writer = Writer(saved)
    fill(root, writer.parts())
    return sorted(writer.missing)


def fill(root: Path, parts: dict[str, str]) -> None:
    pages = {root / it: (root / it).read_text() for it in PAGES}
    marked = {name for text in pages.values() for _, name in MARKED.findall(text)}
    if wrong := marked ^ {"setup", "summary", "build", "versus", "checks", "tail", *TABLES}:
        raise SystemExit(f"figures: these markers are missing or unknown: {', '.join(sorted(wrong))}")
    for path, text in pages.items():
        path.write_text(MARKED.sub(lambda it: f"{it[1]}{parts[it[2]]}\n{it[1]}" if it[2] in parts else it[0], text))


def origin(setup: dict[str, Any], build: str) -> str:
    processor = re.sub(r"\((R|TM)\)| Processor", "", setup["processor"])
    machine = f"{setup['cores']}-core {processor} {'VM' if setup['virtual'] else 'machine'}"
    return f"{setup['version']} at commit `{setup['commit']}`, as {build}, on a {machine}"


class Writer:
    def __init__(self, saved: Saved) -> None:
        self.saved = saved
        self.missing: set[str] = set()

    def parts(self) -> dict[str, str]:
        parts = {name: table(headings, map(self.cells, rows)) for name, (headings, rows) in TABLES.items()}
        return parts | {"setup": self.setup(), "tail": self.tail()}

    def setup(self) -> str:
        setup = self.saved.setup
        return paragraph(
            "The measured figures without Kafka",
            f"are from {origin(setup, self.saved.build)}, with {setup['file_system']} and Linux {setup['kernel']}.",
            f"Each is the median of {setup['pairs']} runs, which measure for {setup['seconds']} s unless they move a",
            "fixed amount of data. The two sides of a comparison alternate, and a ratio is the median and range over",
            "those pairs.",
        )

    def cells(self, row: Row) -> list[str]:
        if isinstance(figure := self.find(row.group, row.name), str):
            return [row.label, figure]
        sides = [[it / DIVISORS.get(row.unit, 1) for it in side] for side in figure["sides"]]
        if not (ratios := figure["ratios"]):
            return [row.label, spread(sides[0], number, row.unit)]
        values = (f"{number(median(it))} {row.unit}".strip() for it in sides)
        return [row.label, *values, spread(ratios, ratio)]

    def tail(self) -> str:
        columns = []
        for group in DISKS:
            p50s, p99s = ([self.find(group, f"{rate}/{name}") for rate in RATES] for name in ("p50", "p99"))
            cells = [
                next((it for it in pair if isinstance(it, str)), None)
                or ", ".join(number(median(it["sides"][0]) / DIVISORS["ms"]) for it in pair)
                for pair in zip(p50s, p99s)
            ]
            is_whole = not any(isinstance(it, str) for it in (*p50s, *p99s))
            columns.append([*cells, f"{rise(p50s)}, {rise(p99s)}" if is_whole else ""])
        labels = [*(f"{it:,}" for it in RATES), f"highest ratio to {RATES[0]:,}"]
        return table(["records a second", *DISKS.values()], map(list, zip(labels, *columns)))

    def find(self, group: str, name: str) -> Figure | str:
        """Returns a figure, or the reason why there is none."""
        figures = self.saved.groups.get(group, {})
        if figure := figures.get(name):
            return figure
        reason = "no valid run" if name in figures else "not measured"
        self.missing.add(f"{reason}: {name} in the group {group}")
        return reason


def rise(by_rate: list[Figure]) -> str:
    first, *others = (it["sides"][0] for it in by_rate)
    return ratio(max(median(a / b for a, b in zip(it, first)) for it in others))


def table(headings: list[str], rows: Iterable[list[str]]) -> str:
    head, *body = (f"| {' | '.join(it + [''] * (len(headings) - len(it)))} |" for it in (headings, *rows))
    return "\n".join([head, "|---" * len(headings) + "|", *body])


def paragraph(*lines: str) -> str:
    return textwrap.fill(" ".join(lines), 120, break_on_hyphens=False)


def spread(values: list[float], show: Callable[[float], str], unit: str = "") -> str:
    return f"{show(median(values))} {unit}".strip() + f" ({show(min(values))}–{show(max(values))})"


def ratio(value: float) -> str:
    """Two digits would hide a difference of up to 5 % just above 1."""
    return number(value, 3 if 1 <= value < 2 else 2)


def number(value: float, digits: int = 2) -> str:
    """Rounds to significant digits, with one more from 100."""
    rounded = float(f"{value:.{digits + (value >= 100)}g}")
    decimals = digits - 1 - math.floor(math.log10(abs(rounded))) if rounded else 0
    return f"{rounded:,.{max(decimals, 0)}f}"
