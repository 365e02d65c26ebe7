"""The compacted logs that the tests of test_compaction.py share, and the records that must remain of them."""

import random
from typing import NamedTuple

from kafka.record.default_records import DefaultRecordBatchBuilder

import batches
import wire
from harness import STAMP, Case, eventually, same
from protocol import NONE, TOPIC_ALREADY_EXISTS, fetch_body, offset_of, produced, producer_id

TOPIC, BROKER = 2, 4
# A partition's number is the id of its codec. The one after them loses all its records.
CODECS = 5
PARTITIONS = CODECS + 1
SETTINGS = {"segment.bytes": "1048576", "segment.ms": "60000", "delete.retention.ms": "0"}
# The lag rolls the active segment.
COMPACT = {"cleanup.policy": "compact", "max.compaction.lag.ms": "60000", "min.cleanable.dirty.ratio": "0"}

Batch = list[tuple[str, bytes | None]]


class Log(NamedTuple):
    """A topic, its records as `partition offset timestamp key value header`, and each partition's end offset."""

    topic: str
    lines: list[str]
    ends: list[int]


def history(partition: int) -> list[Batch]:
    """Batches that lose none, some and all of their records, at the start, in the middle and at the end of the log."""
    deleted: list[Batch] = [[(f"gone{n}", value)] for value in (b"old", None) for n in range(4)]
    if partition == CODECS:
        return deleted
    # No segment holds two of these, so whole segments lose all their records.
    large: Batch = [("large", random.Random(0).randbytes(600_000))]
    return [
        [("k1", b"old"), ("k2", b"old")],
        [(f"k{n}", b"first%d" % n * 5) for n in range(30)],
        *[large] * 3,
        [("large", b"small")],
        *deleted,
        [(f"k{n}", b"second" if n % 2 else None) for n in (0, 1, 10, 11, 12, 29, 28)],
        *deleted,
    ]


def encode(records: Batch, offset: int, codec: int = 0, producer: int = -1, stamp: int = STAMP) -> bytes:
    """A record's timestamp and header follow from its offset."""
    epoch, sequence = (-1, -1) if producer < 0 else (0, offset)
    builder = DefaultRecordBatchBuilder(2, codec, False, producer, epoch, sequence, 1 << 20)
    for delta, (key, value) in enumerate(records):
        builder.append(delta, stamp + offset + delta, key.encode(), value, [("n", b"%d" % (offset + delta))])
    return bytes(builder.build())


def line(partition: int, offset: int, timestamp: int, key: bytes, value: bytes, header: bytes) -> str:
    return f"{partition} {offset} {timestamp} {key.decode()} {value.decode()} n={header.decode()}"


def late_record(partition: int, offset: int) -> tuple[bytes, str]:
    """A batch whose timestamp begins a new segment, and its line."""
    key, stamp = f"late{offset}", STAMP + offset * 120_000
    printed = line(partition, offset, stamp + offset, key.encode(), b"x", b"%d" % offset)
    return encode([(key, b"x")], offset, stamp=stamp), printed


def set_configs(c: wire.Connection, kind: int, resource: str, settings: dict[str, str]) -> None:
    configs = [{"Name": name, "Value": value} for name, value in settings.items()]
    body = {"Resources": [{"ResourceType": kind, "ResourceName": resource, "Configs": configs}]}
    same(c.call("IncrementalAlterConfigs", 1, body).Responses[0].ErrorCode, NONE, f"set {settings}")


def hasten_cleaner(c: wire.Connection) -> None:
    """The setting stays, because other tests may be waiting for the cleaner."""
    set_configs(c, BROKER, "", {"log.cleaner.backoff.ms": "100"})


def write(t: Case, c: wire.Connection, topic: str, partition: int) -> None:
    eventually(lambda: offset_of(c, topic, -1, partition).ErrorCode == NONE, "the partition has a leader")
    # The last batches of an idempotent producer keep their headers. Other batches go entirely.
    producer, offset, encoded = producer_id(c).ProducerId if partition % 2 else -1, 0, []
    for records in history(partition):
        encoded.append(encode(records, offset, partition % CODECS, producer))
        offset += len(records)
    if t.against == "kafka":
        encoded.append(late_record(partition, offset)[0])
    for batch in encoded:
        same(produced(c, topic, batch, partition=partition).ErrorCode, NONE, "produce")


def expected(t: Case, topic: str, partitions: int) -> Log:
    log = Log(topic, [], [])
    for partition in range(partitions):
        records = [record for batch in history(partition) for record in batch]
        last = {key: offset for offset, (key, _) in enumerate(records)}
        for offset, (key, value) in enumerate(records):
            if last[key] == offset and value is not None:
                log.lines.append(line(partition, offset, STAMP + offset, key.encode(), value, b"%d" % offset))
        log.ends.append(len(records))
        # Kafka rolls a segment only for an append, so its logs end with a record for each of two passes.
        for _ in range(2 if t.against == "kafka" else 0):
            log.lines.append(late_record(partition, log.ends[-1])[1])
            log.ends[-1] += 1
    return log


def count_records(c: wire.Connection, topic: str, partition: int, end: int) -> int:
    offset = count = 0
    while offset < end:
        data = c.call("Fetch", 12, fetch_body(topic, offset, partition)).Responses[0].Partitions[0]
        assert 0 < len(data.Records or b"") < 100_000, f"partition {partition} is not compacted at offset {offset}"
        found = batches.read(data.Records)
        offset, count = found[-1][1] + 1, count + sum(batch[2] for batch in found)
    return count


def cause_second_pass(c: wire.Connection, topic: str, partition: int, end: int) -> None:
    """Kafka removes expired tombstones only when there are new records to compact."""
    eventually(lambda: count_records(c, topic, partition, end - 1) < end - 1, "the first pass has run")
    same(produced(c, topic, late_record(partition, end - 1)[0], partition=partition).ErrorCode, NONE, "produce")


def prepare(t: Case, topic: str, partitions: int) -> Log:
    """Waits until the topic is compacted. The test that succeeds in creating it also writes it."""
    log = expected(t, topic, partitions)
    with t.connect() as c:
        configs = [{"Name": name, "Value": value} for name, value in SETTINGS.items()]
        new = {"Name": topic, "NumPartitions": partitions, "ReplicationFactor": 1, "Configs": configs}
        code = c.call("CreateTopics", 7, {"Topics": [new], "timeoutMs": 15000}).Topics[0].ErrorCode
        if code != TOPIC_ALREADY_EXISTS:
            same(code, NONE, "create")
            hasten_cleaner(c)
            for partition in range(partitions):
                write(t, c, topic, partition)
            set_configs(c, TOPIC, topic, COMPACT)
            if t.against == "kafka":
                for at in enumerate(log.ends):
                    cause_second_pass(c, topic, *at)

        def is_compacted() -> bool:
            same(sum(count_records(c, topic, *at) for at in enumerate(log.ends)), len(log.lines), "records")
            return True

        eventually(is_compacted, "the topic is compacted", timeout_s=40)
    return log


def shared(t: Case) -> Log:
    """The topic of the whole run. A test's prefix begins with the id of the run."""
    return prepare(t, t.prefix.split("-")[0] + "-compacted", PARTITIONS)
