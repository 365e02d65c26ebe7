"""A consume-transform-produce loop with librdkafka, for exactly_once.py and the soak test.

    copy_worker.py SETTINGS_AS_JSON INPUT OUTPUT TRANSACTIONAL_ID SESSION_MS classic|consumer [STEP_SECONDS]

It aborts some transactions on purpose. It exits at any error, and its supervisor starts it again.
"""

import faulthandler
import json
import random
import sys
import time
from typing import Any

from confluent_kafka import Consumer, Producer, TopicPartition

# The time for which records are collected, and for which a transaction then stays open, so that faults often hit one.
STEP_S = float(sys.argv[7]) if sys.argv[7:] else 0.05
TIMEOUT_S = 10


class Worker:
    def __init__(self, settings: str, source: str, target: str, name: str, session_ms: str, protocol: str) -> None:
        common = {**json.loads(settings), "reconnect.backoff.max.ms": 500, "retry.backoff.max.ms": 200}
        self.source, self.target = source, target
        self.producer = Producer({**common, "transactional.id": name, "transaction.timeout.ms": 10000})
        self.producer.init_transactions(TIMEOUT_S)
        group = {"group.id": target, "auto.offset.reset": "earliest", "enable.auto.commit": False}
        if protocol == "classic":
            group |= {"session.timeout.ms": session_ms, "heartbeat.interval.ms": 200}
        self.consumer = Consumer({**common, **group, "group.protocol": protocol})
        self.messages: list[Any] = []
        self.consumer.subscribe([source], on_assign=self.on_rebalance, on_revoke=self.on_rebalance)

    def on_rebalance(self, _: object, partitions: list[Any]) -> None:
        moved = {it.partition for it in partitions}
        self.messages = [message for message in self.messages if message.partition() not in moved]
        # Offsets are committed with a generation or epoch in which the member owned their partitions.
        self.membership = self.consumer.consumer_group_metadata()

    def collect(self) -> None:
        deadline = time.monotonic() + STEP_S
        while not self.messages or time.monotonic() < deadline:
            message = self.consumer.poll(STEP_S)
            if message is not None and not message.error():
                self.messages.append(message)

    def transact(self) -> None:
        self.producer.begin_transaction()
        for message in self.messages:
            self.producer.produce(self.target, message.value(), message.key())
        self.producer.flush()
        time.sleep(STEP_S / 2)
        ends = {message.partition(): message.offset() + 1 for message in self.messages}
        offsets = [TopicPartition(self.source, *end) for end in ends.items()]
        # This call can hang beyond its timeout after the group's coordinator left Metadata (librdkafka #5456, #5511).
        faulthandler.dump_traceback_later(TIMEOUT_S + 2, exit=True)
        self.producer.send_offsets_to_transaction(offsets, self.membership, TIMEOUT_S)
        faulthandler.cancel_dump_traceback_later()
        time.sleep(STEP_S / 2)
        if random.random() < 0.1:
            self.producer.abort_transaction(TIMEOUT_S)
        else:
            self.producer.commit_transaction(TIMEOUT_S)
            self.messages.clear()


if __name__ == "__main__":
    worker = Worker(*sys.argv[1:7])
    while True:
        worker.collect()
        worker.transact()
