"""Makes the tables and charts from the raw results alone."""

import math
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from statistics import median

from published import chart, lines, pages
from published.pages import number, paragraph, ratio, table

from .loads import GROUPS, KAFKA, LOADS, MAIN_LOADS, RIVERRUN, SYNCING, Load
from .raw import FLAT_RUNS, Measured, Raw, Run, cost, is_flat, kept_up, was_late

RAW, CHART, CURVES = "bench/results/versus-kafka.jsonl", "performance.svg", "latency.svg"
CPU, THROUGHPUT, BROKER_CPU = "CPU time", "throughput", "CPU time without kernel threads"
CATCH_UP, P50, P99 = "time to catch up", "p50 latency", "p99 latency"
COSTS = (CPU, BROKER_CPU, THROUGHPUT, CATCH_UP)
LATENCIES = (P50, P99, "p50 acknowledgement", "p99 acknowledgement")
# The README's rows, each with its load and figure. The worst loss is added unless it is among them.
SUMMARY = {
    "highest produce throughput (higher is better)": ("throughput", THROUGHPUT),
    "CPU time at a fixed rate": ("openmessaging", CPU),
    "p50 latency at that rate": ("openmessaging", P50),
    "p99 latency at that rate": ("openmessaging", P99),
    "time for three groups to catch up": ("catch-up", CATCH_UP),
}
# A JIT compiler can rest on a plateau, so Kafka's cost must not fall by more than this after the warm-up either.
DRIFT_FACTOR = 1.1
# A larger rise is more than noise, and means that the pairs treat Kafka worse than its warm-up did.
RISE_FACTOR = 1.25
# The share of one core that the hypervisor may take away in the median run.
MAX_STEAL = 0.1


def interval(values: list[float]) -> tuple[float, float] | None:
    """Returns the sign test's interval, which has the median with a probability of at least 95 %."""
    count, ordered = len(values), sorted(values)
    ranks = [it for it in range(count) if sum(math.comb(count, k) for k in range(it + 1)) <= 0.025 * 2**count]
    return (ordered[ranks[-1]], ordered[-1 - ranks[-1]]) if ranks else None


def figures(load: Load) -> dict[str, tuple[str, Callable[[Run], float]]]:
    """Returns the unit of each figure, and how to compute it."""
    unit, scale = ("s/GiB", 1) if load.unit == "GiB" else (f"µs/{load.unit}", 1e6)
    found: dict[str, tuple[str, Callable[[Run], float]]] = {
        CPU: (unit, lambda it: cost(it) * scale),
        BROKER_CPU: (unit, lambda it: it["broker_cpu_s"] / it["work"] * scale),
    }
    if not load.rate:
        return found | {THROUGHPUT: ("MiB/s", lambda it: it["work"] * 1024 / it["seconds"])}
    if load.has_backlog:
        return found | {CATCH_UP: ("s", lambda it: it["backlog"]["drain_s"])}
    keys = ["latency_us"] if load.unit == "commit" else ["end_to_end_us", "latency_us"]
    for name, key in zip(("latency", "acknowledgement"), keys):
        found |= {f"{it} {name}": ("ms", milliseconds(key, it)) for it in ("p50", "p99")}
    return found


def milliseconds(key: str, percentile: str) -> Callable[[Run], float]:
    return lambda it: it[key][percentile] / 1000


@dataclass
class Row:
    name: str
    measured: Measured
    group: str

    @property
    def sides(self) -> tuple[str, str]:
        return GROUPS[self.group]

    def title(self) -> str:
        load = self.measured.load
        return f"{load.title}, {f'{load.rate:,}/s' if load.rate else 'full speed'}"

    def label(self) -> str:
        return f"{self.title()} ({self.group})"

    def mark(self) -> str:
        return " †" * bool(doubts(self.measured, self.sides))

    def behind(self) -> list[str]:
        return [it for it in self.sides if not all(map(kept_up, self.measured.of("pair", it)))]

    def values(self, name: str) -> list[list[float]]:
        return [list(map(figures(self.measured.load)[name][1], self.measured.of("pair", it))) for it in self.sides]

    def ratios(self, name: str) -> list[float]:
        return [a / b for a, b in zip(*self.values(name))]

    def loss(self, name: str) -> float:
        """Returns the factor by which Kafka is better, which is below 1 if riverrun is."""
        factor = median(self.ratios(name))
        return 1 / factor if name == THROUGHPUT else factor

    def is_tie(self, name: str) -> bool:
        bounds = interval(self.ratios(name))
        return not bounds or bounds[0] <= 1 <= bounds[1]

    def has_failed_alone(self) -> bool:
        return self.behind() == [self.sides[0]]

    def is_lost(self, name: str) -> bool:
        return name in figures(self.measured.load) and self.loss(name) > 1 and not self.is_tie(name)

    def bar(self, name: str) -> chart.Bar | None:
        color = chart.TEXT if self.is_tie(name) else chart.WORSE if self.is_lost(name) else chart.BETTER
        return None if self.behind() else chart.Bar(median(self.ratios(name)), color)

    def emphasize(self, name: str, text: str) -> str:
        return f"*{text}*" if self.is_tie(name) else f"**{text}**" if self.is_lost(name) else text

    def cell(self, name: str) -> str:
        own, peer = (number(median(it)) for it in self.values(name))
        bounds = interval(self.ratios(name))
        factor = f"{ratio(median(self.ratios(name)))} ({'–'.join(map(ratio, bounds)) if bounds else 'no interval'})"
        return f"{own} / {peer} {figures(self.measured.load)[name][0]}<br>{self.emphasize(name, factor)}"

    def cells(self, names: tuple[str, ...]) -> list[str]:
        first = [self.group, self.title() + self.mark()]
        if self.behind():
            runs = [run for it in self.behind() for run in self.measured.of("pair", it)]
            count = sum(not kept_up(it) for it in runs)
            return [*first, f"{' and '.join(self.behind())} did not keep up in {count} of {len(runs)} runs"]
        return [*first, *(self.cell(it) if it in figures(self.measured.load) else "" for it in names)]

    def summary(self, name: str) -> str:
        if self.behind():
            return f"{' and '.join(it.split()[0] for it in self.behind())} failed a run †"
        return self.emphasize(name, ratio(median(self.ratios(name)))) + self.mark()


def rows(raw: Raw) -> list[Row]:
    names = [it for it in MAIN_LOADS if it in raw.loads] + [it for it in reversed(raw.loads) if it not in MAIN_LOADS]
    every = (Row(name, raw.loads[name], group) for group in GROUPS for name in names)
    return [it for it in every if set(it.sides) <= set(it.measured.load.sides)]


def losses(raw: Raw) -> list[tuple[Row, str]]:
    """Returns each figure in which Kafka is clearly better, and one for each load that only Kafka sustained."""
    names = [it for it in (*COSTS, *LATENCIES) if it != BROKER_CPU]
    failed = [(it, CPU) for it in rows(raw) if it.has_failed_alone()]
    return failed + [(row, name) for row in rows(raw) if not row.behind() for name in names if row.is_lost(name)]


def headlines(raw: Raw) -> dict[str, tuple[str, list[Row | None]]]:
    """Returns the README's lines, each with its figure and its row in every group."""
    shown = dict(SUMMARY)
    if lost := losses(raw):
        row, name = max(lost, key=lambda it: math.inf if it[0].has_failed_alone() else it[0].loss(it[1]))
        if (row.name, name) not in shown.values():
            shown[f"worst loss: {name} of {row.title()}"] = (row.name, name)
    found = {(it.name, it.group): it for it in rows(raw)}
    return {label: (name, [found.get((load, it)) for it in GROUPS]) for label, (load, name) in shown.items()}


def summary(raw: Raw) -> str:
    """The table is a selection, so a sentence counts Kafka's wins in all rows."""
    body = [
        [label, *(it.summary(name) if it else "" for it in groups)] for label, (name, groups) in headlines(raw).items()
    ]
    notes = paragraph(
        "Bold marks a win for Kafka, and italics a difference within the noise.",
        *["A † marks a doubt about the runs."] * any("†" in cell for it in body for cell in it),
        f"Kafka wins at least one figure in {len({row.label() for row, _ in losses(raw)})} of",
        f"[all {len(rows(raw))} comparisons](docs/PERFORMANCE.md#against-kafka).",
    )
    return f"{table(['riverrun, with Kafka as 1', *GROUPS], body)}\n\n{notes}"


def bars(raw: Raw) -> str:
    shown = headlines(raw)
    panels = {
        group: [row.bar(name) if (row := groups[column]) else None for name, groups in shown.values()]
        for column, group in enumerate(GROUPS)
    }
    return chart.draw(list(shown), panels)


def drift(measured: Measured, side: str) -> float:
    """Returns the cost at the end of the pairs, with that at the end of the warm-up as 1."""
    before, after = (median(map(cost, measured.of(it, side)[-FLAT_RUNS:])) for it in ("warm-up", "pair"))
    return after / before


def was_warm(measured: Measured, side: str) -> bool:
    return is_flat(measured.of("warm-up", side)) and DRIFT_FACTOR * drift(measured, side) >= 1


def doubts(measured: Measured, sides: tuple[str, ...] = ()) -> list[str]:
    sides = sides or measured.load.sides
    runs = [it for side in sides for it in measured.of("pair", side)]
    # The hypervisor may hinder only one broker, which a median over both would hide.
    steal, hindered = max((median(it["steal_s"] / it["seconds"] for it in measured.of("pair", of)), of) for of in sides)
    late, behind = sum(map(was_late, runs)), sum(not kept_up(it) for it in runs)
    peers = [it for it in measured.load.peers if it in sides]
    rise = max(drift(measured, it) for it in peers)
    found = {
        "Kafka's cost was not flat": not all(was_warm(measured, it) for it in peers),
        f"Kafka's cost was {rise:.1f} times that of its warm-up": rise > RISE_FACTOR,
        f"the hypervisor took {steal:.2f} cores from {hindered}": steal > MAX_STEAL,
        f"the generator was late in {late} of {len(runs)} runs": late,
        f"a broker fell behind or failed requests in {behind} of {len(runs)} runs": behind,
    }
    return [text for text, applies in found.items() if applies]


def quality(row: Row) -> list[str]:
    measured, peer = row.measured, row.sides[1]
    unit, value = figures(measured.load)[CPU]
    costs = (f"{', '.join(number(value(it)) for it in measured.of(of, peer))} {unit}" for of in ("warm-up", "pair"))
    discarded = sum(len(measured.of("discarded", it)) for it in row.sides)
    cores = (median(it["generator_cpu_s"] / it["seconds"] for it in measured.of("pair", side)) for side in row.sides)
    found = "; ".join(doubts(measured, row.sides))
    return [row.label(), *costs, " / ".join(map(number, cores)), str(discarded), found]


def parts(raw: Raw) -> dict[str, str]:
    setup = raw.setup
    legend = paragraph(
        f"This is {pages.origin(setup, setup['build'])}, against {setup['kafka']}. All nodes and the load generator",
        f"shared those cores and one disk. A cell has the medians of riverrun / Kafka over {setup['pairs']} pairs of",
        f"runs of {setup['seconds']} s, and the median ratio with its 95 % interval. It is bold if Kafka is better,",
        "and italic if the runs cannot tell the brokers apart. CPU time includes the kernel's writeback.",
    )
    every = rows(raw)
    doubted = [f"- {it.label()}: {'; '.join(doubts(it.measured, it.sides))}." for it in every if it.mark()]
    details = [
        legend,
        table(["durability", "load", *COSTS], (it.cells(COSTS) for it in every)),
        "The loads with a fixed rate have these latencies:",
        table(
            ["durability", "load", *LATENCIES],
            (it.cells(LATENCIES) for it in every if P50 in figures(it.measured.load)),
        ),
        *(["A † marks a row with a doubt:", "\n".join(doubted)] if doubted else []),
        f"![The latency of single records against their rate]({CURVES})",
    ]
    method = paragraph(
        f"The ratios are medians of {setup['pairs']} pairs of runs of {setup['version']} and",
        f"{setup['kafka'].split(' on ')[0]} on a {setup['cores']}-core {'VM' if setup['virtual'] else 'machine'}.",
    )
    checks = ["load", "Kafka's CPU time in each warm-up run", "in each measured run"]
    checks += ["generator's cores", "repeated runs", "doubts"]
    return {
        "summary": summary(raw),
        "build": method,
        "versus": "\n\n".join(details),
        "checks": table(checks, map(quality, rows(raw))),
    }


def curves(raw: Raw) -> str:
    loads = [it for it in raw.loads.values() if it.load.has_curve]
    runs = [run for it in loads for run in it.runs if run["phase"] == "curve"]
    rates = sorted({it["rate"] for it in runs})

    def panel(measured: Measured, percentile: str) -> lines.Panel:
        value = milliseconds("end_to_end_us", percentile)
        series = {
            side: {rate: list(map(value, point)) for rate in rates if (point := measured.point(side, rate))}
            for side in (RIVERRUN, KAFKA, SYNCING)
        }
        return lines.Panel(f"{percentile} in ms: {measured.load.title}", series)

    notes = [
        f"Median and range of runs of {runs[0]['planned_s']} s. A line ends at the last rate that the "
        "broker sustained in most runs.",
        f"The generator was late in {sum(was_late(it) for it in runs if kept_up(it))} of the "
        f"{sum(map(kept_up, runs))} sustained runs. Its delay counts as latency.",
    ]
    panels = [[panel(it, percentile) for percentile in ("p50", "p99")] for it in loads]
    return lines.draw("End-to-end latency against throughput", notes, "records a second", rates, panels)


def write(raw: Raw, root: Path) -> None:
    if missing := [it for it in LOADS if it not in raw.loads]:
        raise SystemExit(f"versus-kafka: these loads are not measured: {', '.join(missing)}")
    pages.fill(root, parts(raw))
    (root / "docs" / CHART).write_text(bars(raw))
    (root / "docs" / CURVES).write_text(curves(raw))
    raw.write(root / RAW)
