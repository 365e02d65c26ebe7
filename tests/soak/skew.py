"""Overloads one shard until the balancer moves a partition of the workload to the other."""

import time
from typing import Any

from cluster import NEVER_KILLED, SHARDS, SoakCluster
from confluent_kafka import Producer
from harness import same
from rig import waits
from workload import SCRATCH, TIERED, client_settings, create_topic

# Twice the traffic of the tiered topics.
RECORDS_PER_S = 300
# The overloaded shard may hold nothing that can move, so the load changes its shard.
TURN_S = 45


def skew_load(cluster: SoakCluster, size: int, first: int) -> None:
    tasks, broker = cluster.tasks, cluster.brokers[NEVER_KILLED]
    topic, start = f"{SCRATCH}hot-{tasks.work['skew']}", broker.log.end()
    create_topic(cluster, topic, [[broker.node]] * SHARDS, {"segment.ms": "5000", "retention.ms": "5000"})
    producer, began, sent = Producer(client_settings(cluster)), time.monotonic(), 0

    def on_delivery(error: Any, _: Any) -> None:
        same(error, None, f"the error of a write to {topic}")

    def has_moved() -> bool:
        nonlocal sent
        seconds = time.monotonic() - began
        while sent < seconds * RECORDS_PER_S:
            partition = (first + int(seconds / TURN_S)) % SHARDS
            producer.produce(topic, bytes(size), partition=partition, on_delivery=on_delivery)
            sent += 1
        producer.poll(0)
        moves = broker.log.find(start, "moved the replica to another shard")
        return any(f"topic={name} " in move for move in moves for name in TIERED)

    waits.until(has_moved, "a tiered partition has moved to another shard", every_s=0.05)
    waits.until(lambda: producer.flush(0.2) == 0, f"{topic} acknowledges")
    cluster.client("topic", "delete", topic)
