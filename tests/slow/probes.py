"""Open-loop librdkafka clients. An operation that waits for its predecessor counts from the time when it was due."""

import random
import struct
import time
from collections.abc import Callable
from contextlib import ExitStack, closing
from typing import Any

import waits
from cluster import PARTITIONS, Cluster
from confluent_kafka import OFFSET_END, Consumer, KafkaError, KafkaException, Producer, TopicPartition

KINDS = PRODUCE, END_TO_END, OFFSET_COMMIT, TRANSACTION = "produce", "end to end", "offset commit", "transaction"
TOPICS = PLAIN, TRANSACTIONAL = "plain", "transactional"
RECORDS_PER_S = 200
# For each group and each transactional id.
COMMITS_PER_S, TRANSACTIONS_PER_S = 8, 3
VALUE = struct.Struct("d92x")
COORDINATOR_ERRORS = (
    KafkaError.NOT_COORDINATOR,
    KafkaError.COORDINATOR_NOT_AVAILABLE,
    KafkaError.COORDINATOR_LOAD_IN_PROGRESS,
    KafkaError._WAIT_COORD,
)


class Probes:
    def __init__(self, stack: ExitStack, cluster: Cluster, records_only: bool) -> None:
        self.stack, self.sent = stack, 0
        # Until this is set, late operations are skipped, so that the measurement inherits no backlog.
        self.is_measuring = False
        # The start and the duration of each operation, by kind and by partition or client.
        self.samples: dict[str, list[list[tuple[float, float]]]] = {
            kind: [[] for _ in range(PARTITIONS)] for kind in ((PRODUCE, END_TO_END) if records_only else KINDS)
        }
        self.producing = cluster.client | {"enable.idempotence": True, "linger.ms": 0}
        self.consuming = cluster.client | {"enable.auto.commit": False}
        self._start_producer()
        self._start_consumer()
        # Consecutive names have consecutive hashes, so each coordinator partition gets one client.
        for n in range(0 if records_only else PARTITIONS):
            self._start_commits(n)
            self._start_transactions(n)
        self._await(time.monotonic())

    def _record(self, kind: str, n: int, began: float) -> None:
        self.samples[kind][n].append((began, time.monotonic() - began))

    def _schedule(self, per_s: float, operation: Callable[[float], None]) -> None:
        due = time.monotonic()

        def step() -> None:
            nonlocal due
            if not self.is_measuring:
                due = max(due, time.monotonic())
            # The jitter keeps the operations out of step with each other and with the faults.
            due += random.uniform(0.5, 1.5) / per_s
            is_late = time.monotonic() > due
            waits.sleep_until(due)
            operation(due if is_late else time.monotonic())

        waits.repeat(self.stack, step)

    def _start_producer(self) -> None:
        producer = Producer(self.producing)

        def delivered(error: Any, message: Any) -> None:
            assert error is None, f"cannot produce: {error}"
            self._record(PRODUCE, message.partition(), *VALUE.unpack(message.value()))

        def send(began: float) -> None:
            self.sent += 1
            producer.produce(PLAIN, VALUE.pack(began), partition=self.sent % PARTITIONS, on_delivery=delivered)

        waits.repeat(self.stack, lambda: producer.poll(0.1))
        self.stack.callback(producer.flush, 1)
        self._schedule(RECORDS_PER_S, send)

    def _start_consumer(self) -> None:
        consumer = self.stack.enter_context(closing(Consumer(self.consuming | {"group.id": "reader"})))
        consumer.assign([TopicPartition(PLAIN, n, OFFSET_END) for n in range(PARTITIONS)])

        def receive() -> None:
            if (message := consumer.poll(0.1)) is not None:
                assert message.error() is None, f"cannot consume: {message.error()}"
                self._record(END_TO_END, message.partition(), *VALUE.unpack(message.value()))

        waits.repeat(self.stack, receive)

    def _start_commits(self, n: int) -> None:
        consumer = self.stack.enter_context(closing(Consumer(self.consuming | {"group.id": f"g{n}"})))

        def try_commit() -> bool:
            try:
                consumer.commit(offsets=[TopicPartition(PLAIN, n, self.sent)], asynchronous=False)
            except KafkaException as error:
                if error.args[0].code() not in COORDINATOR_ERRORS:
                    raise
                return False
            return True

        def commit(began: float) -> None:
            waits.until(try_commit, "an offset commit succeeds")
            self._record(OFFSET_COMMIT, n, began)

        self._schedule(COMMITS_PER_S, commit)

    def _start_transactions(self, n: int) -> None:
        producer = Producer(self.producing | {"transactional.id": f"t{n}"})

        def transact(began: float) -> None:
            if not self.samples[TRANSACTION][n]:
                producer.init_transactions(waits.patience_s)
            producer.begin_transaction()
            producer.produce(TRANSACTIONAL, VALUE.pack(began), partition=random.randrange(PARTITIONS))
            producer.commit_transaction(waits.patience_s)
            self._record(TRANSACTION, n, began)

        self._schedule(TRANSACTIONS_PER_S, transact)

    def _await(self, moment: float) -> None:
        streams = [stream for of_kind in self.samples.values() for stream in of_kind]
        waits.until(lambda: all(it and it[-1][0] > moment for it in streams), "all clients have caught up")

    def latencies_ms(self, start: float, end: float) -> dict[str, list[float]]:
        """Waits for all operations that were due in this interval, and returns their sorted latencies."""
        self._await(end)
        return {
            kind: sorted(1000 * seconds for stream in streams for began, seconds in stream if start <= began < end)
            for kind, streams in self.samples.items()
        }
