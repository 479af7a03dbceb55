"""Tests that `compacted.py` accepts a correct topic and detects each kind of fault."""

import unittest

from . import compacted
from .bench import record
from .driver import Failed

SENT = [record(value, key=key) for key, value in (("a", "1"), ("b", "2"), ("a", "3"), ("c", "4"), ("b", None))]


class Compacted(unittest.TestCase):
    def setUp(self):
        self.left = compacted.left(SENT)

    def refused(self, got):
        with self.assertRaises(Failed):
            compacted.check(self.left, got)

    def test_the_last_record_of_each_key_is_left_at_its_offset(self):
        left = [(one["offset"], one["key"], one["value"]) for one in self.left]
        self.assertEqual([(2, "a", "3"), (3, "c", "4"), (4, "b", None)], left)
        compacted.check(self.left, self.left)

    def test_a_lost_record_is_detected(self):
        for index in range(len(self.left)):
            self.refused(self.left[:index] + self.left[index + 1 :])

    def test_an_old_record_is_detected(self):
        self.refused([SENT[0] | {"offset": 0}, *self.left])

    def test_a_record_twice_is_detected(self):
        self.refused([*self.left, self.left[-1]])

    def test_a_changed_offset_is_detected(self):
        self.refused([*self.left[:-1], self.left[-1] | {"offset": 5}])


if __name__ == "__main__":
    unittest.main()
