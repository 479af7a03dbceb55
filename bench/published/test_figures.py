"""Tests the way from the generator's results to the pages. Run in bench/: python3 -m unittest published.test_figures"""

import io
import json
import tempfile
import unittest
from argparse import Namespace
from contextlib import redirect_stdout
from pathlib import Path

from rows import results
from rows.processes import Cluster
from rows.session import Session

from . import pages
from .saved import Figures, Saved, parse_lines, parse_tiered

SETUP = {"version": "riverrun 1.2.3", "commit": "abcd1234", "processor": "Z80", "cores": 2, "virtual": True}
SETUP |= {"file_system": "ext4", "kernel": "6.1", "pairs": 3, "seconds": 2}
# Prints the first line of the file beside it, and removes that line.
GENERATOR = '#!/bin/sh\nhead -n 1 "$0.results"\nsed -i 1d "$0.results"\n'


def figures(name: str, *sides: list[float | None]) -> Figures:
    return parse_lines(json.dumps({"figure": name, "sides": sides}))


class InDirectory(unittest.TestCase):
    def setUp(self) -> None:
        directory = tempfile.TemporaryDirectory()
        self.addCleanup(directory.cleanup)
        self.root = Path(directory.name)


class Validity(InDirectory):
    def measure(self, *are_valid: bool) -> Figures:
        """Measures two repetitions with two tries each. The value of a run is its number."""
        bench, file = self.root / "bench", self.root / "json"
        bench.write_text(GENERATOR)
        bench.chmod(0o700)
        findings = ([] if it else [{"effect": "doubtful"}] for it in are_valid)
        runs = (json.dumps({"value": number, "findings": it}) for number, it in enumerate(findings, 1))
        bench.with_suffix(".results").write_text("\n".join(runs))
        session = Session(Namespace(bench=bench, binaries=["node"], repetitions=2, json=file), Path("/proc"), tries=2)
        with redirect_stdout(io.StringIO()):
            session.save("it", *session.alternate(lambda _: session.generate(Cluster("", []))["value"]))
        return parse_lines(file.read_text())

    def test_an_invalid_run_is_repeated(self) -> None:
        self.assertEqual(self.measure(False, True, True), figures("it", [2, 3]))

    def test_a_figure_has_no_value_after_the_last_try(self) -> None:
        self.assertEqual(self.measure(True, False, False, True), {"it": None})

    def test_late_rounds_and_outstanding_records_are_invalid(self) -> None:
        for effect in ("doubtful", "incomplete", "disturbed", "unheard of"):
            self.assertIsNone(results.checked({"findings": [{"effect": effect}]}))
        self.assertTrue(results.checked({"findings": [{"effect": "note"}]}))

    def test_a_search_yields_the_highest_valid_step_that_held(self) -> None:
        steps = [(1000, True, True), (2000, True, False), (4000, False, True)]
        attempts = [{"rate_per_second": rate, "held": held, "slip": {"valid": valid}} for rate, held, valid in steps]
        search = {"work": "capacity", "rate_per_second": 2000, "attempts": attempts}
        self.assertEqual(results.checked(search)["rate_per_second"], 1000)
        self.assertIsNone(results.checked(search | {"attempts": attempts[1:]}))


class Saving(InDirectory):
    def test_the_text_of_the_scripts_is_parsed(self) -> None:
        table = "| figure | value | baseline | ratio | target | met |\n|---|---|---|---|---|---|\n"
        table += "| CPU-s per GiB | 3.28 | without tiering: 1.92 | 1.71 (1.6-2) | at most 2 | yes |\n"
        self.assertEqual(parse_tiered(table), {"CPU-s per GiB": {"sides": [[3.28], [1.92]], "ratios": [1.71, 1.6, 2]}})

    def test_a_group_is_complete_once_it_has_ended_and_has_every_value(self) -> None:
        saved = Saved(SETUP)
        saved.add("group", figures("a", [1]), has_failed=True)
        self.assertFalse(saved.is_complete("group"))
        saved.add("group", figures("a", [2]) | figures("b", [None]), has_failed=False)
        self.assertFalse(saved.is_complete("group"))
        saved.add("group", figures("a", [None]) | figures("b", [3]), has_failed=False)
        self.assertTrue(saved.is_complete("group"))
        self.assertEqual(saved.groups["group"], figures("a", [2]) | figures("b", [3]))
        saved.write(self.root)
        self.assertEqual(Saved.read(self.root), saved)


class Pages(InDirectory):
    def setUp(self) -> None:
        super().setUp()
        self.saved = Saved(SETUP, "a package")
        self.readme, self.performance, checks = (self.root / it for it in pages.PAGES)
        own, others = pages.Writer(self.saved).parts(), ("summary", "build", "versus")
        for page, names in ((self.performance, own), (self.readme, others), (checks, ["checks"])):
            page.parent.mkdir(parents=True, exist_ok=True)
            page.write_text("".join(f"<!-- figures: {it} -->\nstale\n" * 2 for it in names))

    def written(self, group: str, found: Figures) -> str:
        self.saved.add(group, found, has_failed=False)
        pages.write(self.saved, self.root)
        return self.performance.read_text()

    def test_a_ratio_is_the_median_over_the_pairs(self) -> None:
        text = self.written("tls", figures("batched", [1, 3, 2], [10, 6, 2.5]))
        self.assertIn("GiB produced | 2.0 s | 6.0 s | 0.50 (0.10–0.80) |\n", text)

    def test_a_missing_value_is_explained(self) -> None:
        text = self.written("fallback", figures("fetch", [1, None], [2, 2]))
        self.assertIn("| CPU per GiB fetched | no valid run |", text)
        self.assertIn("| CPU per unbatched record | not measured |", text)

    def test_only_the_marked_parts_change(self) -> None:
        text = self.written("tls", {})
        self.assertEqual(text.count("stale"), text.count("<!--") / 2)
        self.assertEqual(self.written("tls", {}), text)

    def test_a_missing_marker_changes_nothing(self) -> None:
        self.readme.write_text("")
        before = self.performance.read_text()
        self.assertRaises(SystemExit, pages.write, self.saved, self.root)
        self.assertEqual(self.performance.read_text(), before)

    def test_numbers_keep_their_significant_digits(self) -> None:
        shown = [pages.number(it) for it in (0, 0.0996, 0.3, 9.96, 57.4, 105.4, 64_321)]
        self.assertEqual(shown, ["0", "0.10", "0.30", "10", "57", "105", "64,300"])
