"""Plants faults in records and samples. The soak test's checks must find each one, and pass without it."""

import random
import tempfile
import unittest
from pathlib import Path

from growth import growth
from ledger import KEY_LIFETIME, STEPS, Jobs, Table, table_record
from members import Events
from monitor import LOG_BYTES_MAX, trim
from rig.brokers import Log
from rig.records import Sequences, record


class Growth(unittest.TestCase):
    def grows(self, shape):
        noise = random.Random(1)
        return growth([100 + shape(n // 2) + noise.uniform(-3, 3) + 50 * (n % 17 == 0) for n in range(480)], 8)

    def test_leaks_are_found(self):
        self.assertTrue(self.grows(lambda n: n / 15), "steady")
        self.assertTrue(self.grows(lambda n: n // 40 * 4), "with each fault")
        self.assertTrue(self.grows(lambda n: n % 20 * 3 + n / 10), "under a sawtooth")
        self.assertTrue(self.grows(lambda n: max(0, n - 140) / 4), "late")

    def test_bounded_use_passes(self):
        self.assertFalse(self.grows(lambda n: 0), "flat")
        self.assertFalse(self.grows(lambda n: n % 20 * 3), "a sawtooth")
        self.assertFalse(self.grows(lambda n: min(n, 70)), "a cache that fills")
        self.assertFalse(self.grows(lambda n: 30 * (n > 150)), "one step")


class Records(unittest.TestCase):
    def read(self, ticks):
        found = Sequences("t", ["k"], 50, first=1)
        for tick in ticks:
            found.add("k", record("k", tick, 50), tick)
        found.require(4)
        return found

    def test_complete_sequences_pass(self):
        self.assertEqual([self.read(ticks).end() for ticks in ([1, 2, 3], range(5))], [4, 5])

    def test_lost_repeated_and_reordered_records_are_found(self):
        for ticks in [], [2, 3], [1, 3], [1, 2], [1, 1, 2, 3], [1, 3, 2], [1, 2, 3, 1, 2, 3]:
            self.assertRaises(AssertionError, self.read, ticks)

    def test_altered_and_foreign_records_are_found(self):
        for key, value in ("k", record("k", 4, 50)[:-1] + b"x"), ("k", record("j", 4, 50)), ("j", record("j", 4, 50)):
            self.assertRaises(AssertionError, self.read([1, 2, 3]).add, key, value, 4)


class Compaction(unittest.TestCase):
    TICKS = 2 * KEY_LIFETIME
    LAST = {table_record(0, offset)[0]: offset for offset in range(TICKS * STEPS)}
    LIVE = {offset for offset in LAST.values() if table_record(0, offset)[1]}

    def read(self, offsets):
        table = Table(0)
        for offset in sorted(offsets):
            table.add(*table_record(0, offset), offset)
        table.require(self.TICKS)
        return table

    def test_each_stage_of_compaction_passes(self):
        for offsets in range(self.TICKS * STEPS), self.LAST.values(), self.LIVE:
            self.assertEqual(self.read(offsets).records, len(offsets))

    def test_lost_stale_and_resurrected_keys_are_found(self):
        lost = self.LIVE - {self.LAST["350"]}
        for offsets in self.LIVE - {0}, lost, lost | {350 * STEPS}, self.LIVE | {100 * STEPS}, range(1500):
            self.assertRaises(AssertionError, self.read, offsets)

    def test_an_altered_record_is_found(self):
        self.assertRaises(AssertionError, Table(0).add, *table_record(1, 0), 0)


class WithLog(unittest.TestCase):
    def setUp(self):
        directory = tempfile.TemporaryDirectory()
        self.addCleanup(directory.cleanup)
        self.events = Events(Path(directory.name, "log"))
        self.jobs = Jobs(["accept-0", "retry-1", "reject-2"], self.events, set(), kept=1)

    def finished_after(self, *events):
        with self.events.path.open("a") as log:
            log.writelines(f"event member-a {it}\n" for it in events)
        self.events.update()
        self.jobs.advance()
        return self.jobs.finished

    def test_a_job_without_its_result_stops_the_progress(self):
        self.assertEqual(self.finished_after("delivered retry-1 1", "delivered reject-2 1"), 0)
        self.assertEqual(self.finished_after("delivered accept-0 1"), 1)
        self.assertEqual(self.finished_after("delivered retry-1 2"), 2)
        self.jobs.dead.add("reject-2")
        self.assertEqual(self.finished_after(), 3)
        self.assertEqual([*self.jobs.written, *self.events.deliveries], ["reject-2"] * 2)

    def test_a_second_acceptance_is_found(self):
        self.assertRaises(RuntimeError, self.finished_after, "accepted accept-0", "accepted accept-0")

    def test_the_return_of_a_forgotten_job_is_found(self):
        self.finished_after("delivered accept-0 1", "delivered retry-1 2")
        self.assertRaises(AssertionError, self.finished_after, "delivered accept-0 2")

    def test_only_the_errors_of_a_planted_fault_pass(self):
        log = Log(self.events.path)
        log.expected = ["topic=t partition=1 "]
        planted, other = (f"0 ERROR replica is corrupt topic=t partition={n} offset=5\n" for n in (1, 10))
        log.path.write_text(planted)
        log.check()
        log.path.write_text(planted + other)
        self.assertRaises(AssertionError, log.check)

    def test_trimming_frees_space_and_loses_no_event(self):
        self.events.path.write_bytes(b"x" * LOG_BYTES_MAX + b"\n")
        self.finished_after("delivered accept-0 1")
        trim(self.events.path)
        self.assertLess(self.events.path.stat().st_blocks * 512, LOG_BYTES_MAX)
        self.assertEqual(self.finished_after("delivered retry-1 2"), 2)
