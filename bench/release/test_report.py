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
from .loads import KAFKA, LOADS, RIVERRUN, SYNCING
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
            self.raw.loads[name] = Measured(load, runs)
        self.tls = self.raw.loads["tls"]

    def row(self, title: str = "TLS", part: str = "summary") -> str:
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

    def test_an_overloaded_warm_up_and_a_busy_host_are_doubts(self) -> None:
        measured = self.raw.loads["replicated"]
        measured.of("warm-up", SYNCING)[-1]["seconds"] = 22
        for it in measured.of("pair", SYNCING):
            it["steal_s"] = 5
        expected = ["Kafka's cost was not flat", "the hypervisor took 0.25 cores from Kafka syncing"]
        self.assertEqual(report.doubts(measured), expected)
        self.assertEqual(report.doubts(measured, (RIVERRUN, KAFKA)), [])

    def test_the_summary_has_a_doubtful_row_only_if_kafka_wins_in_it(self) -> None:
        runs = self.raw.loads["openmessaging"].of("pair", KAFKA)
        runs[0]["findings"] = {"late_generator": "doubtful"}
        self.assertIn("†", self.row("20,000/s"))
        self.assertIn("- OpenMessaging shape, 20,000/s: the generator was late", report.parts(self.raw)["versus"])
        for it in runs:
            it["latency_us"]["p50"] = 2000
        self.assertNotIn("20,000/s", report.parts(self.raw)["summary"])

    def test_the_summary_has_the_writeback_and_what_kafka_wins(self) -> None:
        for it in self.raw.loads["openmessaging"].of("pair", KAFKA):
            it["end_to_end_us"]["p50"] = 400
        self.assertIn("/s | only riverrun | 1.0 ms | **0.40 ms** | 0.25 |", self.row("20,000/s"))
        parts = report.parts(self.raw)
        self.assertIn("p50 latency in 3 and p50 acknowledgement in 9.", " ".join(parts["summary"].split()))
        self.assertIn("/s | 1.0 / 4.0 s/GiB<br>0.25 (0.25–0.25) |", self.row(part="versus"))
        self.assertIn("| 1.0 / 0.50 ms<br>**2.0 (2.0–2.0)** |", parts["versus"])

    def test_the_summary_compares_at_equal_durability_first(self) -> None:
        table = [it.split(" | ") for it in report.parts(self.raw)["summary"].splitlines() if it.startswith("| ")]
        self.assertEqual([it[1] for it in table[1:]], ["both", "both", "only riverrun", "only riverrun"])

    def test_the_summary_has_a_throughput_that_is_lower_than_kafkas(self) -> None:
        for seconds, is_shown in ((10, False), (40, True)):
            for it in self.raw.loads["fetch"].of("pair", RIVERRUN):
                it |= {"rate": None, "seconds": seconds}
            self.assertEqual("throughput in 1" in report.parts(self.raw)["summary"], is_shown)

    def test_an_overloaded_broker_has_no_ratio(self) -> None:
        self.tls.of("pair", KAFKA)[0]["findings"] = {"producer_queue": "overloaded"}
        self.assertTrue(self.row().endswith("† | only riverrun | Kafka did not keep up in 1 of 6 runs |  |  |"))
        self.tls.of("pair", RIVERRUN)[0]["seconds"] = 22
        self.assertIn("riverrun and Kafka did not keep up", self.row())

    def test_equal_factors_have_equal_bars_on_both_sides(self) -> None:
        svg = chart.draw(["a < b", "b", "c"], {"CPU": [chart.Bar(4), chart.Bar(0.25), None]})
        bars = ElementTree.fromstring(svg).findall("{*}rect")
        right, left = ({key: float(it.get(key)) for key in ("x", "width")} for it in bars)
        self.assertEqual(left, {"x": right["x"] - right["width"], "width": right["width"]})

    def test_a_bar_is_a_tie_if_its_interval_includes_1(self) -> None:
        row = report.Row(self.tls, (RIVERRUN, KAFKA))
        self.assertEqual(row.bar(report.CPU), chart.Bar(4))
        self.tls.of("pair", RIVERRUN)[0]["broker_cpu_s"] = 5
        self.assertEqual(row.bar(report.CPU), chart.Bar(4, is_tie=True))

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
            self.assertIn(self.row("20,000/s"), (root / "README.md").read_text())
            self.assertEqual(Raw.read(root / report.RAW), self.raw)
            ElementTree.parse(root / "docs" / report.CURVES)
