"""Numbered records: their values, a producer, and the checks that a cluster serves them."""

import hashlib
import os
import time
from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import ExitStack, closing, suppress
from functools import partial
from typing import Any

from confluent_kafka import Consumer, KafkaError, KafkaException, Producer, TopicPartition

from . import waits

# The settings of a librdkafka client.
Client = Mapping[str, Any]
# For clients whose latency is not measured.
FAST_RECOVERY = {"reconnect.backoff.max.ms": 200, "retry.backoff.max.ms": 200}
BURST_MAX = 1000


def record(key: str, number: int, size: int) -> bytes:
    """A value that follows from its key and number. With size 0, it is only the number."""
    head = f"{number} {key} ".encode()
    return head + hashlib.shake_128(head).hexdigest(size // 2).encode()[len(head) :] if size else b"%d" % number


def number_of(value: bytes) -> int:
    return int(value.partition(b" ")[0])


def consumer_of(client: Client, starts: Mapping[tuple[str, int], int]) -> Any:
    """Reads committed records from these offsets, and fails if one is out of range."""
    config = {"group.id": "reader", "enable.auto.commit": False, "auto.offset.reset": "error", "check.crcs": True}
    consumer = Consumer({**config, "isolation.level": "read_committed", **client})
    consumer.assign([TopicPartition(*partition, offset) for partition, offset in starts.items()])
    return consumer


def scan(client: Client, starts: Mapping[tuple[str, int], int], visit: Callable[[Any], object]) -> None:
    """Reads each partition from its offset to its end."""
    unfinished = set(starts)

    def has_ended() -> bool:
        for message in consumer.consume(1000, 0.05):
            partition, error = (message.topic(), message.partition()), message.error()
            if error is not None:
                assert error.code() == KafkaError._PARTITION_EOF, f"cannot read {partition}: {error}"
                unfinished.discard(partition)
            elif partition in unfinished:
                visit(message)
        return not unfinished

    # librdkafka reports the end only after an empty fetch, so the wait must be shorter than a producer's pauses.
    with closing(consumer_of({**client, "enable.partition.eof": True, "fetch.wait.max.ms": 20}, starts)) as consumer:
        waits.until(has_ended, f"{sorted(starts)} are read to their ends", 0)


class Sequences:
    """Checks that each key's records are unaltered, in order and without gaps or duplicates.

    They start at `first`, or earlier unless `is_exact`.
    """

    def __init__(self, name: str, keys: Iterable[str], size: int, first: int = 0, is_exact: bool = False) -> None:
        self.name, self.size, self.next = name, size, dict.fromkeys(keys, first)
        self.started = set(self.next if is_exact else ())

    def add(self, key: str, value: bytes, offset: int) -> None:
        number, place = number_of(value), f"{key} at offset {offset} of {self.name}"
        assert key in self.next, f"unexpected key {place}"
        if key in self.started or number > self.next[key]:
            assert number == self.next[key], f"{place} has the number {number}, not {self.next[key]}"
        assert value == record(key, number, self.size), f"the value of {place} is altered"
        self.started.add(key)
        self.next[key] = number + 1

    def add_message(self, message: Any) -> None:
        self.add(message.key().decode(), message.value(), message.offset())

    def end(self) -> int:
        """The first number that some key lacks."""
        return min(self.next.values())

    def require(self, end: int) -> None:
        assert self.end() >= end, f"{self.name} must reach number {end}, but ends at {self.next}"


class Writer:
    """Produces to the partitions in turn until it is stopped. It is idempotent unless the client sets `acks`.

    Without a size, the values have up to 200 bytes. The first `burst` records are sent at once.
    """

    def __init__(
        self,
        stack: ExitStack,
        client: Client,
        topic: str,
        partitions: Sequence[int],
        per_s: float,
        size: int = 0,
        burst: int = 0,
    ) -> None:
        self.topic, self.partitions, self.per_s, self.size, self.burst = topic, partitions, per_s, size, burst
        self.client = {**FAST_RECOVERY, "topic.metadata.refresh.interval.ms": 1000, "message.timeout.ms": 0, **client}
        self.is_idempotent = "acks" not in client
        self.producer = Producer({**self.client, "enable.idempotence": self.is_idempotent, "linger.ms": 1})
        self.acknowledged: dict[int, list[int]] = {partition: [] for partition in partitions}
        self.sent, self.due = 0, time.monotonic()
        # A loss can be fatal to an idempotent producer. `Reader.check` reports the loss first.
        self.error: object = None
        self.running = stack.enter_context(ExitStack())
        waits.repeat(self.running, self._send, max(0.002, 1 / per_s))

    def value_of(self, number: int) -> bytes:
        return record("-", number, self.size or number % 200)

    def partition_of(self, number: int) -> int:
        return self.partitions[number % len(self.partitions)]

    def _send(self) -> None:
        now = time.monotonic()
        self.due = max(self.due, now - BURST_MAX / self.per_s)
        try:
            self.producer.poll(0)
            with suppress(BufferError):
                while self.due < now:
                    value, partition = self.value_of(self.sent), self.partition_of(self.sent)
                    delivered = partial(self._delivered, self.sent)
                    self.producer.produce(self.topic, value, partition=partition, on_delivery=delivered)
                    self.sent += 1
                    self.due += (self.sent > self.burst) / self.per_s
        except (KafkaException, SystemError) as error:  # confluent-kafka can wrap a fatal error in a SystemError.
            self.error = self.error or error

    def _delivered(self, number: int, error: Any, message: Any) -> None:
        if error is None:
            self.acknowledged[message.partition()].append(number)
        else:
            self.error = self.error or error

    def count(self) -> int:
        return sum(map(len, self.acknowledged.values()))

    def progressed(self, first: int) -> set[int]:
        """The partitions that have acknowledged a record from number `first` on."""
        assert self.error is None, f"the producer of {self.topic} has failed: {self.error}"
        return {partition for partition, numbers in self.acknowledged.items() if numbers and numbers[-1] >= first}

    def await_progress(self) -> None:
        first, what = self.sent, f"partitions {list(self.partitions)} of {self.topic} acknowledge new records"
        waits.until(lambda: self.progressed(first) == set(self.partitions), what)

    def stop(self) -> None:
        self.running.close()
        waits.until(lambda: self.producer.flush(0.1) == 0, f"all records of {self.topic} are acknowledged")


class Reader:
    """Each check reads on from the previous one. Only an idempotent writer's records must be unique and in order."""

    def __init__(self, writer: Writer) -> None:
        self.writer = writer
        self.offsets, self.last = dict.fromkeys(writer.partitions, 0), dict.fromkeys(writer.partitions, -1)
        self.served: set[int] = set()

    def missing(self) -> list[int]:
        acknowledged = [number for numbers in self.writer.acknowledged.values() for number in numbers.copy()]
        self._read()
        return [number for number in acknowledged if number not in self.served]

    def check(self) -> None:
        writer, missing = self.writer, self.missing()
        assert not missing, (
            f"{len(missing)} of {writer.count()} acknowledged records of {writer.topic} are missing, "
            f"in partitions {sorted(set(map(writer.partition_of, missing)))}"
        )
        assert writer.error is None, f"the producer of {writer.topic} has failed: {writer.error}"

    def _read(self) -> None:
        """Reads up to a new marker record in each partition, because a new leader's high watermark can lag."""
        topic, marker, unread = self.writer.topic, os.urandom(8), set(self.offsets)
        producer = Producer({**self.writer.client, "acks": "all"})
        for partition in unread:
            producer.produce(topic, key=marker, partition=partition)
        waits.until(lambda: producer.flush(0.1) == 0, f"all partitions of {topic} accept records", 0)
        pace = {"fetch.wait.max.ms": 20, "fetch.error.backoff.ms": 50, "fetch.queue.backoff.ms": 10}

        def has_read_all() -> bool:
            for message in consumer.consume(10_000, 0.02):
                assert message.error() is None, f"cannot read {topic}: {message.error()}"
                self._check_record(message)
                if message.key() == marker:
                    unread.discard(message.partition())
            return not unread

        starts = {(topic, partition): offset for partition, offset in self.offsets.items()}
        with closing(consumer_of({**self.writer.client, **pace}, starts)) as consumer:
            waits.until(has_read_all, f"all partitions of {topic} are read", 0)

    def _check_record(self, message: Any) -> None:
        """A record with a key is not the writer's."""
        writer, partition = self.writer, message.partition()
        place, last = f"offset {message.offset()} of {writer.topic}-{partition}", self.last[partition]
        assert message.offset() == self.offsets[partition], f"there is a gap before {place}"
        self.offsets[partition] += 1
        if message.key() is None:
            number = number_of(message.value())
            assert message.value() == writer.value_of(number), f"the record at {place} is altered"
            assert partition == writer.partition_of(number), f"the record at {place} is of another partition"
            assert number > last or not writer.is_idempotent, f"record {number} follows {last} at {place}"
            self.last[partition] = number
            self.served.add(number)
