"""Writes the saved figures between the pairs of `<!-- figures: NAME -->` in the pages."""

import math
import re
import textwrap
from collections.abc import Callable, Iterable
from dataclasses import dataclass
from pathlib import Path
from statistics import median
from typing import Any

from . import chart
from .saved import Figure, Saved

PAGES, CHART = ("README.md", "docs/PERFORMANCE.md"), "docs/performance.svg"
# If this file exists, the comparison with Kafka is that of `bench/versus-kafka release`.
RAW = "docs/versus-kafka.jsonl"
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
    # The README has the headline rows, and every row in which Kafka wins.
    is_headline: bool = False

    @property
    def is_more_better(self) -> bool:
        return self.name.endswith("_per_second")


QUIET, BUSY, SYNCED = (f"end-to-end-{it}/end_to_end" for it in ("quiet", "busy", "quiet-synced"))
NODES = "3-large-batches"
VERSUS = [
    Row("CPU per GiB produced in 64 KiB batches", "cpu", "batched/broker/cpu_s_per_gib", "s", is_headline=True),
    Row("CPU per unbatched record", "cpu", "unbatched/broker/cpu_us_per_request", "µs", is_headline=True),
    Row("CPU per GiB fetched", "cpu", "fetch/broker/cpu_s_per_gib", "s", is_headline=True),
    Row("unbatched records a second with p99 ≤ 10 ms", "capacity", "capacity/rate_per_second", ""),
    Row("throughput with three replicas", "three-nodes", f"{NODES}/mib_per_second", "MiB/s", is_headline=True),
    Row("CPU per GiB with three replicas", "three-nodes", f"{NODES}/broker/cpu_s_per_gib", "s"),
    Row("p50 latency at 1,000 a second, both syncing", "end-to-end", f"{SYNCED}/p50_us", "ms", is_headline=True),
    Row("p99 latency at 1,000 a second, both syncing", "end-to-end", f"{SYNCED}/p99_us", "ms"),
    Row("p50 latency at 1,000 records a second", "end-to-end", f"{QUIET}/p50_us", "ms", is_headline=True),
    Row("p99 latency at 1,000 records a second", "end-to-end", f"{QUIET}/p99_us", "ms"),
    Row("p50 acknowledgement at 1,000 records a second", "end-to-end", "end-to-end-quiet/latency/p50_us", "ms"),
    Row("p50 latency at 5,000 records a second", "end-to-end", f"{BUSY}/p50_us", "ms", is_headline=True),
    Row("p99 latency at 5,000 records a second", "end-to-end", f"{BUSY}/p99_us", "ms"),
    Row("p50 latency at 5,000 offset commits a second", "commits", "commit/latency/p50_us", "ms", is_headline=True),
    Row("p99 latency at 5,000 offset commits a second", "commits", "commit/latency/p99_us", "ms", is_headline=True),
    Row("CPU per offset commit", "commits", "commit/broker/cpu_us_per_request", "µs"),
]
PLAIN = [
    Row("`cargo install` against this build: CPU per GiB produced", "plain", "batched", "s"),
    Row("the same: CPU per unbatched record", "plain", "unbatched", "µs"),
]
# The headings and the rows of each table with one figure in a row.
TABLES = {
    "costs": (
        ["figure", "value", "baseline", "ratio"],
        [
            *PLAIN,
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
    writer = Writer(saved, has_kafka=not (root / RAW).exists())
    fill(root, writer.parts())
    if writer.has_kafka:
        bars = [chart.Bar(it.label, writer.advantage(it)) for it in writer.readme_rows()]
        (root / CHART).write_text(chart.draw(bars))
    return sorted(writer.missing)


def fill(root: Path, parts: dict[str, str]) -> None:
    pages = {root / it: (root / it).read_text() for it in PAGES}
    marked = {name for text in pages.values() for _, name in MARKED.findall(text)}
    if wrong := marked ^ {"setup", "summary", "build", "versus", "tail", *TABLES}:
        raise SystemExit(f"figures: these markers are missing or unknown: {', '.join(sorted(wrong))}")
    for path, text in pages.items():
        path.write_text(MARKED.sub(lambda it: f"{it[1]}{parts[it[2]]}\n{it[1]}" if it[2] in parts else it[0], text))


def origin(setup: dict[str, Any], build: str) -> str:
    machine = f"{setup['cores']}-core {setup['processor']} {'VM' if setup['virtual'] else 'machine'}"
    return f"{setup['version']} at commit `{setup['commit']}`, as {build}, on a {machine}"


class Writer:
    def __init__(self, saved: Saved, has_kafka: bool = True) -> None:
        self.saved, self.has_kafka = saved, has_kafka
        self.missing: set[str] = set()

    def parts(self) -> dict[str, str]:
        parts = {name: table(headings, map(self.cells, rows)) for name, (headings, rows) in TABLES.items()}
        if self.has_kafka:
            headings = ["measurement", "riverrun", "Kafka", "ratio"]
            parts["summary"] = table(headings, (self.versus(it, has_range=False) for it in self.readme_rows()))
            parts["build"] = self.build()
            parts["versus"] = table(headings, (self.versus(it, has_range=True) for it in VERSUS))
        return parts | {"setup": self.setup(), "tail": self.tail()}

    def readme_rows(self) -> list[Row]:
        return [it for it in VERSUS if it.is_headline or (self.advantage(it) or 1) < 1]

    def setup(self) -> str:
        setup = self.saved.setup
        kafka = (
            f"{self.saved.kafka or 'Kafka'} has a heap of 1 GiB, and first gets {setup['warm_up']} s of each kind of "
            "load for its JIT compiler. A longer warm-up may still improve its figures."
        )
        return paragraph(
            "All figures" if self.has_kafka else "The measured figures without Kafka",
            f"are from {origin(setup, self.saved.build)}, with {setup['file_system']} and Linux {setup['kernel']}.",
            f"Each is the median of {setup['pairs']} runs, which measure for {setup['seconds']} s unless they move a",
            "fixed amount of data. The two sides of a comparison alternate, and a ratio is the median and range over",
            "those pairs.",
            kafka if self.has_kafka else "",
        )

    def build(self) -> str:
        batched, unbatched = figures = [self.find(it.group, it.name) for it in PLAIN]
        cost = "The cost of the plain `cargo install` build is not measured."
        if not any(isinstance(it, str) for it in figures):
            cost = (
                f"The plain `cargo install` build takes {ratio(median(batched['ratios']))} times this CPU time per "
                f"GiB produced, and {ratio(median(unbatched['ratios']))} times per unbatched record."
            )
        setup = self.saved.setup
        return paragraph(
            f"This is {origin(setup, self.saved.build)}, against {self.saved.kafka or 'Kafka'}.",
            f"Each figure comes from {setup['pairs']} pairs of runs of {setup['seconds']} s or of a fixed amount of",
            f"data, and the load generator shared the {setup['cores']} cores with the broker.",
            cost,
        )

    def versus(self, row: Row, has_range: bool) -> list[str]:
        cells = self.cells(row, has_range)
        if (self.advantage(row) or 1) < 1:
            cells[-1] = f"**{cells[-1]}, worse**"
        elif row.group == "capacity" and self.advantage(row):
            cells[-1] = "none, as both are lower bounds"
        return cells

    def advantage(self, row: Row) -> float | None:
        if isinstance(figure := self.find(row.group, row.name), str):
            return None
        return median(figure["ratios"]) ** (1 if row.is_more_better else -1)

    def cells(self, row: Row, has_range: bool = True) -> list[str]:
        if isinstance(figure := self.find(row.group, row.name), str):
            return [row.label, figure]
        sides = [[it / DIVISORS.get(row.unit, 1) for it in side] for side in figure["sides"]]
        if not (ratios := figure["ratios"]):
            return [row.label, spread(sides[0], number, row.unit)]
        values = (f"{number(median(it))} {row.unit}".strip() for it in sides)
        return [row.label, *values, spread(ratios, ratio) if has_range else ratio(median(ratios))]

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
