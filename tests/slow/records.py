"""A producer of numbered records, and the check that the cluster serves the acknowledged ones."""

import hashlib
import os
import time
from collections.abc import Sequence
from contextlib import ExitStack, closing, suppress
from functools import partial
from typing import Any

import waits
from cluster import FAST_RECOVERY, PARTITIONS, Cluster
from confluent_kafka import Consumer, KafkaException, Producer, TopicPartition

BURST_MAX = 1000


def value_of(number: int) -> bytes:
    prefix = number.to_bytes(8, "big")
    return prefix + hashlib.shake_128(prefix).digest(number % 200)


class Writer:
    """Produces until it is stopped. With acks=all it is idempotent."""

    def __init__(
        self,
        stack: ExitStack,
        cluster: Cluster,
        topic: str,
        per_s: int,
        partitions: Sequence[int] = range(PARTITIONS),
        acks: str = "all",
    ) -> None:
        self.topic, self.partitions, self.per_s, self.is_idempotent = topic, partitions, per_s, acks == "all"
        self.client = cluster.client | FAST_RECOVERY | {"topic.metadata.refresh.interval.ms": 1000}
        config = {"acks": acks, "enable.idempotence": self.is_idempotent, "linger.ms": 1, "message.timeout.ms": 0}
        self.producer = Producer(self.client | config)
        self.acknowledged: dict[int, list[int]] = {partition: [] for partition in partitions}
        self.sent, self.due = 0, time.monotonic()
        # A loss can be fatal to an idempotent producer. `Reader.check` reports the loss first.
        self.error: object = None
        self.running = stack.enter_context(ExitStack())
        waits.repeat(self.running, self._send, 0.002)

    def _send(self) -> None:
        now = time.monotonic()
        self.due = max(self.due, now - BURST_MAX / self.per_s)
        try:
            self.producer.poll(0)
            with suppress(BufferError):
                while self.due < now:
                    partition = self.partitions[self.sent % len(self.partitions)]
                    delivered = partial(self._delivered, self.sent)
                    self.producer.produce(self.topic, value_of(self.sent), partition=partition, on_delivery=delivered)
                    self.sent += 1
                    self.due += 1 / self.per_s
        except (KafkaException, SystemError) as error:  # confluent-kafka can wrap a fatal error in a SystemError.
            self.error = self.error or error

    def _delivered(self, number: int, error: Any, message: Any) -> None:
        if error is None:
            self.acknowledged[message.partition()].append(number)
        else:
            self.error = self.error or error

    def count(self) -> int:
        return sum(map(len, self.acknowledged.values()))

    def await_progress(self) -> None:
        first = self.sent

        def has_progressed() -> bool:
            assert self.error is None, f"the producer of {self.topic} has failed: {self.error}"
            return all(numbers and numbers[-1] >= first for numbers in self.acknowledged.values())

        waits.until(has_progressed, f"partitions {list(self.partitions)} of {self.topic} acknowledge new records")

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
            f"in partitions {sorted({writer.partitions[n % len(writer.partitions)] for n in missing})}"
        )
        assert writer.error is None, f"the producer of {writer.topic} has failed: {writer.error}"

    def _read(self) -> None:
        """Reads up to a new marker record in each partition, because a new leader's high watermark can lag."""
        topic, marker, unread = self.writer.topic, os.urandom(8), set(self.offsets)
        producer = Producer(self.writer.client | {"acks": "all", "message.timeout.ms": 0})
        for partition in unread:
            producer.produce(topic, key=marker, partition=partition)
        waits.until(lambda: producer.flush(0.1) == 0, f"all partitions of {topic} accept records", 0)
        config = {"group.id": "reader", "enable.auto.commit": False, "auto.offset.reset": "error", "check.crcs": True}
        pace = {"fetch.wait.max.ms": 20, "fetch.error.backoff.ms": 50, "fetch.queue.backoff.ms": 10}

        def has_read_all() -> bool:
            for message in consumer.consume(10_000, 0.02):
                assert message.error() is None, f"cannot read {topic}: {message.error()}"
                self.offsets[message.partition()] = message.offset() + 1
                if message.key() is None:
                    self._check_record(message)
                elif message.key() == marker:
                    unread.discard(message.partition())
            return not unread

        with closing(Consumer(self.writer.client | config | pace)) as consumer:
            consumer.assign([TopicPartition(topic, *position) for position in self.offsets.items()])
            waits.until(has_read_all, f"all partitions of {topic} are read", 0)

    def _check_record(self, message: Any) -> None:
        partition, number = message.partition(), int.from_bytes(message.value()[:8], "big")
        place, last = f"offset {message.offset()} of {message.topic()}-{partition}", self.last[partition]
        assert message.value() == value_of(number), f"the record at {place} is altered"
        assert number > last or not self.writer.is_idempotent, f"record {number} follows {last} at {place}"
        self.last[partition] = number
        self.served.add(number)
