"""Shows that the soak's checks fail when they should."""

import json
import tempfile
import unittest
from collections.abc import Iterable
from pathlib import Path
from unittest.mock import Mock, patch

from launcher import Failed
from loads import Reader
from logs import KILL, STOP, Fault, Log
from usage import Processes, growth

SILENT = "a broker was silent: others have taken over its partitions"


def is_flat(name: str, values: Iterable[float]) -> bool:
    return not list(growth([{(name, "node 1"): value} for value in values]))


def line(level: str, message: str) -> str:
    return json.dumps({"level": level, "fields": {"message": message, "node": "2"}}) + "\n"


def record(number: int, offset: int) -> Mock:
    text = str(number).encode()
    return Mock(error=lambda: None, key=lambda: text, value=lambda: text, offset=lambda: offset)


class Growth(unittest.TestCase):
    def test_a_figure_may_rise_in_the_first_half_and_have_a_spike(self) -> None:
        self.assertTrue(is_flat("descriptors", [*range(10, 110, 10), *[100] * 9, 500]))

    def test_a_steady_leak_is_found(self) -> None:
        self.assertFalse(is_flat("descriptors", range(100, 180, 2)))
        self.assertFalse(is_flat("memory (MiB)", range(60, 100)))

    def test_the_metadata_log_must_be_replaced_by_snapshots(self) -> None:
        self.assertTrue(is_flat("metadata log (KiB)", [100 + 150 * (it % 7) for it in range(20)]))
        self.assertFalse(is_flat("metadata log (KiB)", [100 + 150 * it for it in range(20)]))

    def test_a_round_has_the_mean_of_its_own_readings(self) -> None:
        key, processes = ("threads", "node 1"), Processes(lambda: {1: 1})
        processes.readings = [{key: 30}, {key: 30}]
        with patch("usage.of_process", return_value={key: 42}):
            self.assertEqual([processes.take_means(), processes.take_means()], [{key: 34}, {key: 42}])

    def test_missing_evidence_is_not_flat(self) -> None:
        self.assertFalse(is_flat("objects", [0] * 20))
        self.assertFalse(is_flat("objects", [50] * 19))


class Logs(unittest.TestCase):
    def setUp(self) -> None:
        self.log = Log(Path(self.enterContext(tempfile.NamedTemporaryFile()).name), 1)

    def count_unexplained(self, text: str, fault: Fault | None, **options) -> int:
        with self.log.path.open("a") as file:
            file.write(text)
        return len(self.log.unexplained(fault, **options))

    def test_a_warning_needs_a_fault_that_causes_it(self) -> None:
        for fault, count in ((None, 1), (Fault(KILL, 2), 0), (Fault(KILL, 3), 1), (Fault(STOP, 2), 1)):
            self.assertEqual(self.count_unexplained(line("WARN", SILENT), fault), count)

    def test_no_fault_explains_errors_panics_or_unknown_warnings(self) -> None:
        text = line("ERROR", SILENT) + "thread 'shard-0' panicked\n" + line("WARN", "other") + line("INFO", "ready")
        self.assertEqual(self.count_unexplained(text, Fault(KILL, 2)), 3)

    def test_only_the_known_false_warnings_of_0_5_are_accepted_and_only_from_it(self) -> None:
        text = line("WARN", "the object store lacks this cluster's claim") + line("WARN", "other")
        self.assertEqual([self.count_unexplained(text, None, is_0_5=it) for it in (True, False)], [1, 2])

    def test_a_backup_needs_many_deleted_topics_and_a_failure_of_its_node(self) -> None:
        text = line("WARN", "backed up records before truncating them: the leader lacks them")
        for fault, deleted, count in ((Fault(KILL, 1), 600, 0), (Fault(KILL, 1), 100, 1), (Fault(KILL, 2), 600, 1)):
            self.assertEqual(self.count_unexplained(text, fault, deleted_topics=deleted), count)

    def test_only_a_node_with_more_shards_than_cpus_may_warn_about_that(self) -> None:
        text = line("WARN", "there are more shards than CPUs, which raises latency") + line("WARN", "other")
        self.assertEqual(self.count_unexplained(text, None), 2)
        self.log.lacks_cpus = True
        self.assertEqual(self.count_unexplained(text, None), 1)

    def test_an_incomplete_line_is_judged_once_it_is_complete(self) -> None:
        text = line("WARN", "other")
        self.assertEqual([self.count_unexplained(it, None) for it in (text[:9], text[9:], "")], [0, 1, 0])


class Readers(unittest.TestCase):
    def test_a_gap_stays_missing_and_a_record_may_be_delivered_again(self) -> None:
        reader = Reader("test", {})
        reader.take([record(0, 0), record(2, 5), record(0, 0)])
        self.assertEqual(reader.missing, 1)
        reader.take([record(1, 4)])
        self.assertEqual(reader.missing, 3)

    def test_a_number_at_two_offsets_is_found(self) -> None:
        with self.assertRaises(Failed):
            Reader("test", {}).take([record(0, 0), record(0, 7)])
