"""Fills the pools of the broker that is never killed.

The tails and the kept read buffers grow up to fixed limits. The steady load would reach those limits so slowly
that it would look like a leak.
"""

import contextlib

from cluster import MIB, NEVER_KILLED, SoakCluster
from confluent_kafka import Consumer, Producer, TopicPartition
from harness import same
from rig.waits import PATIENCE_S
from workload import PREFIX, client_settings, create_topic

TOPIC = PREFIX + "warm-up"
# Enough for both shards and both directories, and more records than the caches hold.
PARTITIONS, RECORDS, RECORD_BYTES = 4, 400, 60_000


def fill_pools(cluster: SoakCluster) -> None:
    settings = client_settings(cluster)
    producer = Producer({**settings, "batch.num.messages": 1})
    create_topic(cluster, TOPIC, [[NEVER_KILLED]] * PARTITIONS, {})
    for n in range(RECORDS * PARTITIONS):
        producer.produce(TOPIC, bytes(RECORD_BYTES), partition=n % PARTITIONS)
        if n % 100 == 99:
            same(producer.flush(PATIENCE_S), 0, "unsent records")
    settings |= {"group.id": TOPIC, "enable.auto.commit": False, "queued.min.messages": 1, "fetch.queue.backoff.ms": 50}
    for size in range(MIB, 3 * MIB, MIB // 8):
        with contextlib.closing(Consumer({**settings, "max.partition.fetch.bytes": size})) as consumer:
            for partition in range(PARTITIONS):
                consumer.assign([TopicPartition(TOPIC, partition, 0)])
                message = consumer.poll(PATIENCE_S)
                assert message is not None and not message.error(), f"cannot read {TOPIC}-{partition}"
    cluster.client("topic", "delete", TOPIC)
