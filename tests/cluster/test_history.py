"""Tests that each check in `history.py` accepts a valid history and detects its own kind of fault."""

import unittest

from history import Commit, History, Position, Record, check

ONE, TWO, THREE = (Record(7, 0, number) for number in range(3))


def good() -> History:
    """Returns a history with three acknowledged records, two readers and two replicas."""
    positions = [Position(0, offset) for offset in range(3)]
    records = [ONE, TWO, THREE]
    history = History(
        sent={*records},
        acknowledged=dict(zip(records, positions)),
        topics={"created": True, "deleted": False},
        final_topics={"created", "unacknowledged"},
        final=dict(zip(positions, records)),
        replicas={node: {positions[0]: b"one", positions[1]: b"two and three"} for node in (1, 2)},
    )
    history.read["a"] = list(zip(positions, records))
    history.read["b"] = list(zip(positions, records))[1:]
    history.commits["group"] = [(Commit.ACKNOWLEDGED, 1), (Commit.FETCHED, 1), (Commit.ACKNOWLEDGED, 2)]
    return history


class Checks(unittest.TestCase):
    def setUp(self) -> None:
        self.history = good()

    def refused(self, *kinds: str) -> None:
        self.assertEqual(sorted(kinds), sorted({line.split(":")[0] for line in check(self.history)}))

    def test_a_good_history_passes(self) -> None:
        self.refused()

    def test_a_record_without_a_response_may_be_present_or_absent(self) -> None:
        del self.history.acknowledged[THREE]
        self.history.sent.add(Record(7, 0, 3))
        self.refused()

    def test_an_acknowledgement_without_an_offset_passes(self) -> None:
        self.history.acknowledged[THREE] = Position(0, -1)
        self.refused()

    def test_a_lost_record_is_detected(self) -> None:
        self.history.sent.add(Record(7, 0, 3))
        self.history.acknowledged[Record(7, 0, 3)] = Position(0, 3)
        self.refused("an acknowledged record is lost")

    def test_a_record_at_another_offset_is_detected(self) -> None:
        self.history.acknowledged[THREE] = Position(0, 1)
        self.refused("an acknowledged record is elsewhere")

    def test_a_record_twice_is_detected(self) -> None:
        self.history.final[Position(0, 3)] = THREE
        self.refused("a record is there twice")

    def test_a_record_from_nowhere_is_detected(self) -> None:
        self.history.final[Position(0, 3)] = Record(8, 0, 0)
        self.refused("a record was never sent")

    def test_records_out_of_order_are_detected(self) -> None:
        self.history.sent.add(Record(7, 0, 4))
        self.history.sent.add(Record(7, 0, 5))
        self.history.final |= {Position(0, 3): Record(7, 0, 5), Position(0, 4): Record(7, 0, 4)}
        self.refused("a producer's records are out of order")

    def test_a_record_that_vanishes_is_detected(self) -> None:
        self.history.read["b"].append((Position(0, 3), Record(7, 0, 3)))
        self.refused("a record that was read vanishes")

    def test_an_offset_with_two_records_is_detected(self) -> None:
        self.history.read["b"][-1] = (Position(0, 2), TWO)
        self.refused("an offset has two different records")

    def test_a_reader_that_misses_a_record_is_detected(self) -> None:
        del self.history.read["a"][1]
        self.refused("a reader misses records")

    def test_a_reader_that_moves_back_is_detected(self) -> None:
        self.history.read["a"].append((Position(0, 0), ONE))
        self.refused("a reader's offset moves back")

    def test_a_committed_offset_that_moves_back_is_detected(self) -> None:
        self.history.commits["group"].append((Commit.FETCHED, 1))
        self.refused("a committed offset is lost")

    def test_a_commit_without_a_response_may_come_later(self) -> None:
        self.history.commits["group"] += [(Commit.UNKNOWN, 3), (Commit.ACKNOWLEDGED, 4), (Commit.FETCHED, 3)]
        self.refused()

    def test_a_lost_topic_is_detected(self) -> None:
        self.history.final_topics.remove("created")
        self.refused("a topic that was created is not there")

    def test_a_topic_that_returns_is_detected(self) -> None:
        self.history.final_topics.add("deleted")
        self.refused("a topic that was deleted is there")

    def test_replicas_with_different_batches_are_detected(self) -> None:
        self.history.replicas[2][Position(0, 1)] = b"two and four"
        self.refused("replicas differ")

    def test_a_replica_without_a_batch_is_detected(self) -> None:
        del self.history.replicas[2][Position(0, 1)]
        self.refused("replicas differ")

    def test_replicas_that_are_all_empty_are_detected(self) -> None:
        self.history.replicas = {1: {}, 2: {}}
        self.refused("a replica is empty")


if __name__ == "__main__":
    unittest.main()
