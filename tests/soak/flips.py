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
from workload import COLD, TABLE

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
        # The balancer leaves a manual assignment alone.
        replicas = [broker.node, *(node for node in self._state()["replicas"] if node != broker.node)][:3]
        cluster.client("cluster", "move", topic, partition, "--to", ",".join(map(str, replicas)))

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
    cluster.client("disk", "scrub", broker.node)
    waits.until(lambda: broker.metric("corrupt_replicas") == 0, "no replica is corrupt", every_s=1)
    tasks.work["repaired replicas"] += len(flips)
    for directory in broker.files("stray/damaged/*"):
        shutil.rmtree(directory)
