"""Tests the way from raw results to the pages. Run in bench/: python3 -m unittest release.test_report"""

import tempfile
import unittest
from pathlib import Path
from xml.etree import ElementTree

from published import chart, pages
from published.saved import Saved
from published.test_figures import SETUP
from rows.processes import ROOT

from . import report
from .loads import DEFAULTS, EVERY_SIDE, GROUPS, KAFKA, LOADS, RIVERRUN, SYNCING, UNSYNCED
from .raw import Measured, Raw, Run, is_flat


def run(phase: str, side: str, cpu: float = 1) -> Run:
    """Kafka has more writeback, and acknowledges sooner."""
    kernel, latency = (3, 500) if side.startswith(KAFKA) else (0, 1000)
    return {
        **{"phase": phase, "side": side, "rate": 1000, "planned_s": 20, "seconds": 20, "work": 1, "findings": {}},
        **{"broker_cpu_s": cpu, "kernel_cpu_s": kernel, "generator_cpu_s": 2, "steal_s": 0},
        **{"latency_us": {"p50": latency, "p99": 2000}, "end_to_end_us": {"p50": 1000, "p99": 2000}},
    }


class Report(unittest.TestCase):
    def setUp(self) -> None:
        self.raw = Raw(SETUP | {"build": "a package", "kafka": "Kafka 4"})
        for name, load in LOADS.items():
            runs = [run(phase, side) for phase in ("warm-up", "pair", "curve") for side in load.sides * 6]
            for it in runs if load.has_backlog else ():
                it |= {"seconds": 25, "backlog": {"drain_s": 2 if it["side"] == UNSYNCED else 4}}
            self.raw.loads[name] = Measured(load, runs)
        self.tls = self.raw.loads["tls"]

    def row(self, title: str, part: str = "summary") -> str:
        return next(it for it in report.parts(self.raw)[part].splitlines() if title in it)

    def test_an_interval_has_the_ranks_of_the_sign_test(self) -> None:
        found = [report.interval(list(range(count, 0, -1))) for count in (5, 6, 10, 20)]
        self.assertEqual(found, [None, (1, 6), (2, 9), (6, 15)])

    def test_a_falling_cost_is_not_flat(self) -> None:
        for costs, expected in (([5] * 5, False), ([9, 8, 7, 6, 6, 6], False), ([9, 6, 7, 6, 6, 6, 7], True)):
            self.assertEqual(is_flat([run("warm-up", RIVERRUN, it) for it in costs]), expected)
        for it in self.tls.of("pair", KAFKA):
            it["broker_cpu_s"] = 0.1
        self.assertEqual(report.doubts(self.tls), ["Kafka's cost was not flat"])

    def test_a_cost_that_rises_after_the_warm_up_is_a_doubt(self) -> None:
        for cpu, expected in ((1.8, []), (3, ["Kafka's cost was 1.5 times that of its warm-up"])):
            for it in self.tls.of("pair", KAFKA):
                it["broker_cpu_s"] = cpu
            self.assertEqual(report.doubts(self.tls), expected)

    def test_an_overloaded_warm_up_and_a_busy_host_are_doubts(self) -> None:
        measured = self.raw.loads["replicated"]
        measured.of("warm-up", SYNCING)[-1]["seconds"] = 22
        for it in measured.of("pair", SYNCING):
            it["steal_s"] = 5
        expected = ["Kafka's cost was not flat", "the hypervisor took 0.25 cores from Kafka syncing"]
        self.assertEqual(report.doubts(measured), expected)
        self.assertEqual(report.doubts(measured, (RIVERRUN, KAFKA)), [])

    def test_the_runs_of_each_pair_are_adjacent(self) -> None:
        for own, peer in GROUPS.values():
            self.assertEqual(abs(EVERY_SIDE.index(own) - EVERY_SIDE.index(peer)), 1)

    def test_a_doubt_marks_only_the_groups_of_its_side(self) -> None:
        self.raw.loads["openmessaging"].of("pair", SYNCING)[0]["findings"] = {"late_generator": "doubtful"}
        self.assertEqual(self.row("CPU time"), "| CPU time at a fixed rate | 0.25 † | 0.25 | 0.25 |")
        self.assertIn("- OpenMessaging shape, 10,000/s (both sync): the generator", report.parts(self.raw)["versus"])

    def test_the_tables_have_the_writeback_and_what_kafka_wins(self) -> None:
        for it in self.raw.loads["openmessaging"].of("pair", KAFKA):
            it["end_to_end_us"]["p50"] = 400
        self.assertEqual(self.row("p50 latency"), "| p50 latency at that rate | *1.00* | **2.5** | **2.5** |")
        parts = report.parts(self.raw)
        self.assertIn("in 12 of [all 18 comparisons]", " ".join(parts["summary"].split()))
        self.assertIn("/s | 1.0 / 4.0 s/GiB<br>0.25 (0.25–0.25) |", self.row("TLS", "versus"))
        self.assertIn("| 1.0 / 0.50 ms<br>**2.0 (2.0–2.0)** |", parts["versus"])

    def test_each_group_compares_its_own_sides(self) -> None:
        self.assertEqual(self.row("Kafka as 1"), "| riverrun, with Kafka as 1 | both sync | neither syncs | defaults |")
        self.assertEqual(self.row("catch up"), "| time for three groups to catch up | *1.00* | 0.50 | *1.00* |")

    def test_a_lower_throughput_is_a_loss(self) -> None:
        for seconds, cells in ((10, "| 2.0 | *1.00* | 2.0 |"), (40, "| **0.50** | *1.00* | **0.50** |")):
            for it in self.raw.loads["throughput"].of("pair", RIVERRUN):
                it |= {"rate": None, "seconds": seconds}
            self.assertTrue(self.row("throughput").endswith(cells))

    def test_the_summary_has_the_worst_loss_once(self) -> None:
        for it in self.tls.of("pair", RIVERRUN):
            it["end_to_end_us"]["p99"] = 6000
        self.assertEqual(
            self.row("worst"), "| worst loss: p99 latency of OpenMessaging shape, TLS, 20,000/s |  |  | **3.0** |"
        )
        for it in self.raw.loads["throughput"].of("pair", UNSYNCED):
            it |= {"rate": None, "seconds": 80}
        self.assertEqual(list(report.headlines(self.raw)), list(report.SUMMARY))

    def test_an_overloaded_broker_has_no_ratio(self) -> None:
        measured = self.raw.loads["openmessaging"]
        measured.of("pair", SYNCING)[0]["findings"] = {"producer_queue": "overloaded"}
        self.assertIn("| Kafka failed a run † | 0.25 | 0.25 |", self.row("CPU time"))
        self.assertIn("† | Kafka syncing did not keep up in 1 of 6 runs |  |", self.row("10,000/s", "versus"))
        measured.of("pair", RIVERRUN)[0]["seconds"] = 22
        self.assertIn("| riverrun and Kafka failed a run † | 0.25 | riverrun failed a run † |", self.row("CPU time"))
        self.assertIn("riverrun and Kafka syncing did not keep up in 2 of 12", self.row("10,000/s", "versus"))

    def test_a_load_that_only_kafka_sustains_is_the_worst_loss(self) -> None:
        self.tls.of("pair", RIVERRUN)[0]["seconds"] = 22
        self.assertTrue(self.row("worst").endswith("TLS, 20,000/s |  |  | riverrun failed a run † |"))

    def test_equal_factors_have_equal_bars_on_both_sides(self) -> None:
        svg = chart.draw(["a < b", "b", "c"], {"CPU": [chart.Bar(4, chart.WORSE), chart.Bar(0.25, chart.BETTER), None]})
        bars = ElementTree.fromstring(svg).findall("{*}rect")
        right, left = ({key: float(it.get(key)) for key in ("x", "width")} for it in bars)
        self.assertEqual(left, {"x": right["x"] - right["width"], "width": right["width"]})

    def test_the_chart_has_the_numbers_of_the_table(self) -> None:
        texts = [it.text for it in ElementTree.fromstring(report.bars(self.raw)).findall("{*}text")]
        lines = [it.strip("| ").split(" | ") for it in report.summary(self.raw).splitlines()[2:] if it.startswith("|")]
        cells = [it.strip("*") for line in lines for it in line[1:] if it]
        self.assertEqual(sorted(it for it in texts if it[0].isdigit()), sorted(cells))

    def test_a_bar_is_a_tie_if_its_interval_includes_1(self) -> None:
        row = report.Row("tls", self.tls, DEFAULTS)
        self.assertEqual(row.bar(report.CPU), chart.Bar(0.25, chart.BETTER))
        self.assertEqual(row.bar("p50 acknowledgement"), chart.Bar(2, chart.WORSE))
        self.tls.of("pair", RIVERRUN)[0]["broker_cpu_s"] = 5
        self.assertEqual(row.bar(report.CPU), chart.Bar(0.25, chart.TEXT))

    def test_the_pages_agree_with_the_published_raw_results(self) -> None:
        text = "".join((ROOT / it).read_text() for it in pages.PAGES)
        for name, part in report.parts(Raw.read(ROOT / report.RAW)).items():
            self.assertTrue(f"<!-- figures: {name} -->\n{part}\n<!--" in text, name)

    def test_the_published_comparison_outlasts_the_other_figures(self) -> None:
        with tempfile.TemporaryDirectory() as directory:
            root = Path(directory)
            for page in pages.PAGES:
                (root / page).parent.mkdir(parents=True, exist_ok=True)
                (root / page).write_text((ROOT / page).read_text())
            report.write(self.raw, root)
            pages.write(Saved(SETUP), root)
            self.assertIn(self.row("CPU time"), (root / "README.md").read_text())
            self.assertEqual(Raw.read(root / report.RAW), self.raw)
            ElementTree.parse(root / "docs" / report.CURVES)
