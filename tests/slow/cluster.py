"""Three brokers with one shard each, on drives in memory."""

import re
from argparse import Namespace
from collections.abc import Sequence
from contextlib import ExitStack, suppress
from pathlib import Path
from typing import Any

from confluent_kafka import KafkaException
from confluent_kafka.admin import AdminClient, NewTopic
from rig import waits
from rig.brokers import Cluster, CommandFailed, set_flags, stop_cleanly
from rig.drive import Drive
from rig.records import FAST_RECOVERY

MIB = 1 << 20
NODES = 1, 2, 3
PARTITIONS = 6
BROKER_DRIVES_MIB = 2560
MEMORY_MIB = 512
DEGRADED = "is degraded"
SETTINGS = {
    "default.replication.factor": 3,
    "min.insync.replicas": 2,
    "auto.create.topics.enable": "false",
    "offsets.topic.num.partitions": PARTITIONS,
    "transaction.state.log.num.partitions": PARTITIONS,
    "log.segment.bytes": 16 * MIB,
    "log.retention.check.interval.ms": 250,
    "ringlog.memory.total.bytes": f"{MEMORY_MIB}MiB",
    "wal.max.bytes": "256MiB",
    # The scenarios choose the replicas and the leaders.
    "ringlog.balance.mode": "off",
}
SHORT_RETENTION = {"retention.bytes": str(16 * MIB), "file.delete.delay.ms": "0"}
BALANCED = [[NODES[(first + n) % len(NODES)] for n in range(len(NODES))] for first in range(PARTITIONS)]


class SlowCluster(Cluster):
    def __init__(
        self, stack: ExitStack, directory: Path, options: Namespace, drives: int = 1, write_cache: bool = False
    ) -> None:
        super().__init__(stack, directory, len(NODES))
        mib = BROKER_DRIVES_MIB // drives
        self.drives = {
            node: [Drive(stack, directory / f"drive{node}.{n}", mib, write_cache) for n in range(drives)]
            for node in NODES
        }
        for node, broker in self.brokers.items():
            broker.directories = [drive.path / "data" for drive in self.drives[node]]
        overrides = dict(it.split("=", 1) for it in options.set)
        self.start("--shards=1", *set_flags({**SETTINGS, "ringlog.durability": options.durability, **overrides}))
        # A process that waits for a stalled drive cannot be killed.
        stack.callback(self.thaw)
        waits.repeat(stack, self.check_alive, 0.5)
        self.settings = {"bootstrap.servers": self.bootstrap, "log_level": 0, "socket.nagle.disable": True}
        self.admin = AdminClient(self.settings | FAST_RECOVERY)
        stack.callback(delattr, self, "admin")
        self.topics: set[str] = set()
        self.await_health()

    def victim(self, role: str) -> int:
        controller = int(self.json("cluster", "status")["leader"])
        return controller if role == "controller" else min(set(NODES) - {controller})

    def thaw(self) -> None:
        for drives in self.drives.values():
            for drive in drives:
                drive.thaw()

    def restart(self, node: int) -> None:
        stop_cleanly(self.brokers[node])
        self.brokers[node].start()

    def create(self, topic: str, replicas: Sequence[list[int]] = BALANCED, keep_all: bool = True) -> None:
        config = {"min.insync.replicas": str(min(2, len(replicas[0])))} | ({} if keep_all else SHORT_RETENTION)
        new = NewTopic(topic, len(replicas), replica_assignment=list(replicas), config=config)
        self.admin.create_topics([new])[topic].result()
        self.topics.add(topic)
        self.await_health()

    def partitions(self, topic: str) -> Any:
        return self.admin.list_topics(timeout=waits.patience_s).topics[topic].partitions

    def is_healthy(self) -> bool:
        """The preferred replicas must also lead. It elects them once all ISRs are complete."""
        with suppress(KafkaException, CommandFailed):
            if not super().is_healthy():
                return False
            metadata = self.admin.list_topics(timeout=1)
            if len(metadata.brokers) < len(NODES) or self.topics - set(metadata.topics):
                return False
            partitions = [it for topic in metadata.topics.values() for it in topic.partitions.values()]
            if any(len(it.isrs) < len(it.replicas) for it in partitions):
                return False
            if all(it.leader == it.replicas[0] for it in partitions):
                return True
            self.client("cluster", "elect")
        return False

    def logged(self, text: str) -> list[str]:
        return [line for broker in self.brokers.values() for line in broker.log.find(0, text)]

    def peak_rss_mib(self) -> int:
        """The highest of any broker since it started."""
        statuses = (Path(f"/proc/{broker.child.pid}/status").read_text() for broker in self.brokers.values())
        return max(int(re.findall(r"VmHWM:\s*(\d+)", status)[0]) for status in statuses) >> 10
