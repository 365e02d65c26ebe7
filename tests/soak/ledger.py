"""What each topic must contain. A record follows from its position, so the checks need constant memory.

The load advances in ticks. Tick n writes record n of each key of the events topic, and STEPS records to each
partition of the compacted table.
"""

import itertools
import zlib

from harness import same
from members import Events
from queue_load import has_result
from rig.records import record

PARTITIONS = 4
KEYS_PER_PARTITION = 3
STEPS = 3
# The ticks until a key of the table is deleted. The first keys stay, and must survive every pass.
KEY_LIFETIME = 300
PERMANENT_KEYS = 20


def keys_of(partition: int) -> list[str]:
    """Keys that librdkafka's default partitioner sends to this partition."""
    keys = (f"k{n}" for n in itertools.count() if zlib.crc32(b"k%d" % n) % PARTITIONS == partition)
    return list(itertools.islice(keys, KEYS_PER_PARTITION))


KEYS = [key for partition in range(PARTITIONS) for key in keys_of(partition)]


def table_record(partition: int, offset: int) -> tuple[str, bytes | None]:
    """Each tick creates a key, updates an older one and deletes the oldest."""
    tick, step = divmod(offset, STEPS)
    number = tick - step * KEY_LIFETIME // 2
    if step > 0 and number < PERMANENT_KEYS:
        return "absent", None
    return str(number), None if step == 2 else record(str(partition), offset, 300)


class Table:
    """Checks one read of a compacted partition from its start."""

    def __init__(self, partition: int) -> None:
        self.partition, self.end, self.records = partition, 0, 0
        self.values: dict[str, bytes | None] = {}

    def add(self, key: str, value: bytes | None, offset: int) -> None:
        assert offset >= self.end, f"offset {offset} of table-{self.partition} is out of order"
        same((key, value), table_record(self.partition, offset), f"offset {offset} of table-{self.partition}")
        self.values[key] = value
        self.end, self.records = offset + 1, self.records + 1

    def require(self, ticks: int) -> None:
        # Compaction may have removed the last tick's tombstone.
        assert self.end > (ticks - 1) * STEPS, f"table-{self.partition} ends at offset {self.end}, before tick {ticks}"
        offsets = range(max(self.end, ticks * STEPS))
        live = [*offsets[: PERMANENT_KEYS * STEPS], *offsets[-(KEY_LIFETIME + 1) * STEPS :]]
        expected = dict(table_record(self.partition, offset) for offset in live)
        wrong = sorted(key for key in {*expected, *self.values} if expected.get(key) != self.values.get(key))
        same(wrong, [], f"keys with a wrong last value in table-{self.partition} at offset {self.end}")


class Jobs:
    """Follows the results of the share group, and forgets all but the last `kept` finished records."""

    def __init__(self, written: list[str], events: Events, dead: set[str], kept: int) -> None:
        self.written, self.events, self.dead, self.kept = written, events, dead, kept
        self.finished = self.forgotten = 0

    def advance(self) -> None:
        unknown = {*self.events.deliveries, *self.events.accepted, *self.dead}.difference(self.written)
        same(unknown, set(), "jobs that were never written, or were finished long ago")
        for value in self.written[self.finished - self.forgotten :]:
            if not has_result(value, self.events, self.dead):
                break
            self.finished += 1
        while self.finished - self.forgotten > self.kept:
            value = self.written.pop(0)
            self.events.deliveries.pop(value, None)
            self.events.accepted.discard(value)
            self.dead.discard(value)
            self.forgotten += 1
