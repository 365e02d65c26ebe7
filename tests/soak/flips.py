"""Flips bits in a broker's segments. Each must be detected and repaired, and no client may receive it."""

import contextlib
import os
import random
import shutil
from typing import Any

from audits import check_static, read_table
from cluster import MIB, SoakCluster
from ledger import PARTITIONS, PERMANENT_KEYS, STEPS, table_record
from rig import waits
from rig.brokers import Broker, CommandFailed
from rig.records import record
from workload import COLD, SCRATCH, TABLE, create_topic

COLD_VALUES = [record("cold", n, 10_000) for n in range(250)]


def create_cold_topic(cluster: SoakCluster) -> None:
    cluster.client("topic", "create", COLD, "--partitions=1", f"--config=segment.bytes={MIB}")
    cluster.client("produce", COLD, stdin=b"\n".join(COLD_VALUES).decode())


class Flip:
    """One bit of a record that is never deleted."""

    def __init__(self, cluster: SoakCluster, broker: Broker, topic: str, partition: int, value: bytes) -> None:
        self.cluster, self.broker, self.topic, self.partition = cluster, broker, topic, partition
        self.directory = f"{cluster.topic_directory(topic)}/{partition}"
        self.label = f"topic={topic} partition={partition} "
        self.value, self.flipped = value, bytearray(value)

    def assign(self) -> None:
        """Makes the broker the preferred leader. The balancer leaves a manual assignment alone."""
        node = self.broker.node
        replicas = [node, *(other for other in self._state()["replicas"] if other != node)][:3]
        self.cluster.client("cluster", "move", self.topic, self.partition, "--to", ",".join(map(str, replicas)))

    def _state(self) -> Any:
        return self.cluster.describe(self.topic)["partitions"][self.partition]

    def is_leader(self) -> bool:
        return bool(self._state()["leader"] == self.broker.node)

    def inject(self, chooser: random.Random) -> None:
        self.flipped[chooser.randrange(len(self.value))] ^= 1 << chooser.randrange(8)
        for segment in self.broker.files(f"topics/{self.directory}/*.log"):
            with segment.open("r+b") as file:
                if (position := file.read().find(self.value)) >= 0:
                    os.pwrite(file.fileno(), self.flipped, position)
                    os.fsync(file)
        assert self._is_in("topics", "*.log"), f"no segment in {self.directory} has the record"

    def _is_in(self, parent: str, names: str) -> bool:
        return any(self.flipped in it.read_bytes() for it in self.broker.files(f"{parent}/{self.directory}/{names}"))

    def is_repaired(self) -> bool:
        with contextlib.suppress(FileNotFoundError):
            return not self._is_in("topics", "*.log")
        return False


def flip_bits(cluster: SoakCluster, broker: Broker, chooser: random.Random) -> None:
    """A fetch finds the bit in COLD. In TABLE, the cleaner, the audits, the backup and the scrub compete for it."""
    tasks, start, partition = cluster.tasks, broker.log.end(), chooser.randrange(PARTITIONS)
    _, permanent = table_record(partition, chooser.randrange(PERMANENT_KEYS) * STEPS)
    assert permanent
    cold = Flip(cluster, broker, COLD, 0, chooser.choice(COLD_VALUES))
    flips = cold, Flip(cluster, broker, TABLE, partition, permanent)
    for flip in flips:
        flip.assign()
    cluster.await_health()

    def is_detected(flip: Flip) -> bool:
        return bool(broker.log.find(start, "replica is corrupt", flip.label))

    def read_cold() -> bool:
        check_static(cluster, COLD, [COLD_VALUES])
        return is_detected(cold)

    # After a clean stop, neither a cache nor the WAL can supply the intact record.
    cluster.shut_down(broker.node)
    for flip in flips:
        flip.inject(chooser)
    broker.log.expected = [name for flip in flips for name in (flip.label, f"{flip.directory}/")]
    broker.start()
    waits.until(read_cold, f"broker {broker.node} detects the bit in {COLD}", every_s=3)
    tasks.work["flipped bits that a fetch found"] += bool(broker.log.find(start, "cannot read partition", cold.label))
    with contextlib.suppress(CommandFailed):  # it fails if it finds damage
        cluster.client("disk", "scrub", broker.node)
    waits.until(lambda: all(is_detected(it) and it.is_repaired() for it in flips), "the damage is repaired", 1)
    cluster.await_health()
    broker.log.check()
    broker.log.expected = []

    waits.until(lambda: all(flip.is_leader() for flip in flips), "the repaired replicas lead", every_s=1)
    read_cold()
    assert permanent in read_table(cluster)[partition].values.values(), f"the repair lost a key of {TABLE}-{partition}"
    await_intact(cluster, broker)
    tasks.work["repaired replicas"] += len(flips)


def flip_both_replicas(cluster: SoakCluster, pair: list[Broker], chooser: random.Random) -> None:
    """Each of two replicas gets a flipped bit in another batch, so each must be patched from the other."""
    topic = f"{SCRATCH}flipped-{cluster.tasks.work['flip_pair']}"
    create_topic(cluster, topic, [[broker.node for broker in pair]], {"segment.bytes": str(MIB)})
    cluster.client("produce", topic, stdin=b"\n".join(COLD_VALUES).decode())
    # A batch holds about 100 of these values at most.
    values = chooser.choice(COLD_VALUES[:50]), chooser.choice(COLD_VALUES[160:200])
    flips = [Flip(cluster, broker, topic, 0, value) for broker, value in zip(pair, values, strict=True)]
    for flip in flips:
        cluster.await_health()
        cluster.shut_down(flip.broker.node)
        flip.inject(chooser)
        flip.broker.log.expected = [flip.label, f"{flip.directory}/"]
        flip.broker.start()
    cluster.await_health()
    cluster.tasks.work["pairs with both replicas damaged"] += not any(flip.is_repaired() for flip in flips)
    check_static(cluster, topic, [COLD_VALUES])
    for broker in pair:
        with contextlib.suppress(CommandFailed):
            cluster.client("disk", "scrub", broker.node)
    waits.until(lambda: all(flip.is_repaired() for flip in flips), "both replicas are repaired", every_s=1)
    for broker in pair:
        await_intact(cluster, broker)
    check_static(cluster, topic, [COLD_VALUES])
    cluster.client("topic", "delete", topic)
    for broker in pair:
        broker.log.check()
        broker.log.expected = []


def await_intact(cluster: SoakCluster, broker: Broker) -> None:
    cluster.client("disk", "scrub", broker.node)
    waits.until(lambda: broker.metric("corrupt_replicas") == 0, "no replica is corrupt", every_s=1)
    for directory in broker.files("stray/damaged/*"):
        shutil.rmtree(directory)
