"""Makes the tables and charts from the raw results alone."""

import math
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from statistics import median

from published import chart, lines, pages
from published.pages import number, paragraph, ratio, table

from .loads import KAFKA, KAFKA_AGAIN, LOADS, RIVERRUN, RIVERRUN_AGAIN, SYNCING, Load
from .raw import FLAT_RUNS, Measured, Raw, Run, cost, is_flat, kept_up, was_late

RAW, CHART, CURVES = "bench/results/versus-kafka.jsonl", "performance.svg", "latency.svg"
CPU, THROUGHPUT, BROKER_CPU = "CPU time", "throughput", "CPU time without kernel threads"
P50 = "p50 latency"
LATENCIES = (P50, "p99 latency", "p50 acknowledgement", "p99 acknowledgement")
# The README's rows compare at equal durability first, and then with the defaults.
SUMMARY = (("synced", SYNCING), ("singles-16", SYNCING), ("singles-16", KAFKA), ("openmessaging", KAFKA))
# A JIT compiler can rest on a plateau, so Kafka's cost must not fall by more than this after the warm-up either.
DRIFT_FACTOR = 1.1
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
    keys = ["latency_us"] if load.unit == "commit" else ["end_to_end_us", "latency_us"]
    for name, key in zip(("latency", "acknowledgement"), keys):
        found |= {f"{it} {name}": ("ms", milliseconds(key, it)) for it in ("p50", "p99")}
    return found


def milliseconds(key: str, percentile: str) -> Callable[[Run], float]:
    return lambda it: it[key][percentile] / 1000


@dataclass
class Row:
    measured: Measured
    sides: tuple[str, str]

    def title(self) -> str:
        load = self.measured.load
        return f"{load.title}, {f'{load.rate:,}/s' if load.rate else 'full speed'}"

    def label(self) -> str:
        suffix = {KAFKA: "", SYNCING: ", both syncing"}.get(self.sides[1], f", {self.sides[0]} against itself")
        return self.title() + suffix

    def mark(self) -> str:
        return " †" * bool(doubts(self.measured, self.sides))

    def behind(self) -> list[str]:
        return [it for it in self.sides if not all(map(kept_up, self.measured.of("pair", it)))]

    def values(self, name: str) -> list[list[float]]:
        return [list(map(figures(self.measured.load)[name][1], self.measured.of("pair", it))) for it in self.sides]

    def ratios(self, name: str) -> list[float]:
        return [a / b for a, b in zip(*self.values(name))]

    def is_worse(self, name: str) -> bool:
        factor = median(self.ratios(name))
        return self.sides[1] in (KAFKA, SYNCING) and (factor < 1 if name == THROUGHPUT else factor > 1)

    def is_tie(self, name: str) -> bool:
        bounds = interval(self.ratios(name))
        return not bounds or bounds[0] <= 1 <= bounds[1]

    def is_lost(self, name: str) -> bool:
        return name in figures(self.measured.load) and self.is_worse(name) and not self.is_tie(name)

    def bar(self, name: str) -> chart.Bar | None:
        if self.behind() or name not in figures(self.measured.load):
            return None
        return chart.Bar(1 / median(self.ratios(name)), self.is_tie(name))

    def cell(self, name: str) -> str:
        own, peer = (number(median(it)) for it in self.values(name))
        bounds = interval(self.ratios(name))
        factor = f"{ratio(median(self.ratios(name)))} ({'–'.join(map(ratio, bounds)) if bounds else 'no interval'})"
        if self.is_tie(name):
            factor = f"*{factor}*"
        elif self.is_worse(name):
            factor = f"**{factor}**"
        return f"{own} / {peer} {figures(self.measured.load)[name][0]}<br>{factor}"

    def cells(self, names: tuple[str, ...]) -> list[str]:
        label = self.label() + self.mark()
        if self.behind():
            runs = [run for it in self.behind() for run in self.measured.of("pair", it)]
            count = sum(not kept_up(it) for it in runs)
            return [label, f"{' and '.join(self.behind())} did not keep up in {count} of {len(runs)} runs"]
        return [label, *(self.cell(it) if it in figures(self.measured.load) else "" for it in names)]

    def summary(self) -> list[str]:
        """Returns the README's cells, with one number in each. A median that is clearly lower is bold."""
        first = [self.title() + self.mark(), "both" if self.sides[1] == SYNCING else "only riverrun"]
        if self.behind():
            return [*first, *self.cells(())[1:]]
        medians = [f"{number(median(it))} ms" for it in self.values(P50)]
        if not self.is_tie(P50):
            winner = int(self.is_worse(P50))
            medians[winner] = f"**{medians[winner]}**"
        return [*first, *medians, ratio(median(self.ratios(CPU)))]


def rows(raw: Raw, *pairs: tuple[str, str]) -> list[Row]:
    pairs = pairs or ((RIVERRUN, KAFKA), (RIVERRUN, SYNCING))
    return [Row(it, sides) for it in raw.loads.values() for sides in pairs if sides[1] in it.load.sides]


def headline_rows(raw: Raw) -> list[Row]:
    """The README and the chart omit a doubtful row, unless Kafka wins anything in it or a broker fell behind."""
    return [
        it
        for it in rows(raw)
        if not doubts(it.measured, it.sides) or it.behind() or any(map(it.is_worse, figures(it.measured.load)))
    ]


def summary(raw: Raw) -> str:
    """The table is a selection, so a sentence counts Kafka's wins in all rows."""
    eligible = headline_rows(raw)
    shown = [it for name, peer in SUMMARY for it in eligible if it.measured is raw.loads.get(name) and peer in it.sides]
    shown += [it for it in eligible if it.behind() and it not in shown]
    headings = ["load", "who syncs", "riverrun's p50", "Kafka's p50", "riverrun's CPU time, Kafka = 1"]
    compared = [it for it in rows(raw) if not it.behind()]
    counts = {name: sum(it.is_lost(name) for it in compared) for name in (CPU, THROUGHPUT, *LATENCIES)}
    wins = [f"{name} in {count}" for name, count in counts.items() if count]
    listed = " and ".join(filter(None, [", ".join(wins[:-1]), *wins[-1:]])) or "result in none"
    notes = paragraph(
        f"Of [all {len(rows(raw))} comparisons](docs/PERFORMANCE.md#against-kafka), Kafka has the better {listed}.",
        "A † marks a row with a doubt." * any(it.mark() for it in shown),
    )
    return f"{table(headings, (it.summary() for it in shown))}\n\n{notes}"


def was_warm(measured: Measured, side: str) -> bool:
    warm_up = measured.of("warm-up", side)
    before, after = (median(map(cost, it[-FLAT_RUNS:])) for it in (warm_up, measured.of("pair", side)))
    return is_flat(warm_up) and before <= DRIFT_FACTOR * after


def doubts(measured: Measured, sides: tuple[str, ...] = ()) -> list[str]:
    sides = sides or measured.load.sides
    runs = [it for side in sides for it in measured.of("pair", side)]
    # The hypervisor may hinder only one broker, which a median over both would hide.
    steal, hindered = max((median(it["steal_s"] / it["seconds"] for it in measured.of("pair", of)), of) for of in sides)
    late, behind = sum(map(was_late, runs)), sum(not kept_up(it) for it in runs)
    found = {
        "Kafka's cost was not flat": not all(was_warm(measured, it) for it in measured.load.peers if it in sides),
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
        'riverrun syncs before it acknowledges, and Kafka does so only in the rows marked "both syncing".',
    )
    every = rows(raw) + rows(raw, (RIVERRUN, RIVERRUN_AGAIN), (KAFKA, KAFKA_AGAIN))
    costs = (CPU, BROKER_CPU, THROUGHPUT)
    doubted = [f"- {it.label()}: {'; '.join(doubts(it.measured, it.sides))}." for it in every if it.mark()]
    details = [
        f"![The factors between the brokers in CPU time and median latency]({CHART})",
        legend,
        table(["load", *costs], (it.cells(costs) for it in every)),
        "The loads with a fixed rate have these latencies:",
        table(["load", *LATENCIES], (it.cells(LATENCIES) for it in every if it.measured.load.rate)),
        *(["A † marks a row with a doubt:", "\n".join(doubted)] if doubted else []),
        f"![The latency of single records against their rate]({CURVES})",
    ]
    method = paragraph(
        f"These are medians of {setup['pairs']} runs of {setup['version']} and {setup['kafka'].split(' on ')[0]} on a",
        f"{setup['cores']}-core {'VM' if setup['virtual'] else 'machine'}, with latency measured from producer to",
        "consumer. Both have their default settings, apart from the one that makes Kafka sync.",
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
    loads = [it for it in reversed(raw.loads.values()) if it.load.has_curve]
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
    panels = [[panel(it, percentile) for it in loads] for percentile in ("p50", "p99")]
    return lines.draw("End-to-end latency against throughput", notes, "records a second", rates, panels)


def write(raw: Raw, root: Path) -> None:
    if missing := [it for it in LOADS if it not in raw.loads]:
        raise SystemExit(f"versus-kafka: these loads are not measured: {', '.join(missing)}")
    shown = headline_rows(raw)
    panels = {name: [it.bar(name) for it in shown] for name in (CPU, P50)}
    pages.fill(root, parts(raw))
    (root / "docs" / CHART).write_text(chart.draw([it.label() for it in shown], panels))
    (root / "docs" / CURVES).write_text(curves(raw))
    raw.write(root / RAW)
