"""What clusters of Ringlog and of Kafka share: three brokers, their drives, topics and logs."""

import json
import os
import re
import subprocess
from abc import ABC, abstractmethod
from collections.abc import Sequence
from contextlib import ExitStack
from pathlib import Path
from typing import Any

import waits
from confluent_kafka import KafkaException
from confluent_kafka.admin import AdminClient, NewTopic
from drive import Drive
from exactly_once import Process
from ports import reserve

MIB = 1 << 20
NODES = 1, 2, 3
PARTITIONS = 6
BROKER_DRIVES_MIB = 2560
SETTINGS = {
    "default.replication.factor": 3,
    "min.insync.replicas": 2,
    "auto.create.topics.enable": "false",
    "offsets.topic.num.partitions": PARTITIONS,
    "transaction.state.log.num.partitions": PARTITIONS,
    "log.segment.bytes": 16 * MIB,
    "log.retention.check.interval.ms": 250,
}
SHORT_RETENTION = {"retention.bytes": str(16 * MIB), "file.delete.delay.ms": "0"}
# For clients whose latency is not measured.
FAST_RECOVERY = {"reconnect.backoff.max.ms": 200, "retry.backoff.max.ms": 200}


def rotation(first: int) -> list[int]:
    return [NODES[(first + n) % len(NODES)] for n in range(len(NODES))]


BALANCED = [rotation(n) for n in range(PARTITIONS)]


class Cluster(ABC):
    def __init__(self, stack: ExitStack, directory: Path, drives: int = 1, write_cache: bool = False) -> None:
        directory.mkdir(exist_ok=True)
        self.directory, mib = directory, BROKER_DRIVES_MIB // drives
        self.drives = {
            node: [Drive(stack, directory / f"drive{node}.{n}", mib, write_cache) for n in range(drives)]
            for node in NODES
        }
        self.ports = {node: reserve((0, 1, 2)) for node in NODES}
        self.bootstrap = ",".join(f"127.0.0.1:{port}" for port in self.ports.values())
        self.voters = ",".join(f"{node}@127.0.0.1:{port + 1}" for node, port in self.ports.items())
        self.client = {"bootstrap.servers": self.bootstrap, "log_level": 0, "socket.nagle.disable": True}
        self.brokers = {node: Process(stack, directory / f"broker{node}.log", self.prepare(node)) for node in NODES}
        # A process that waits for a stalled drive cannot be killed.
        stack.callback(self.thaw)
        waits.repeat(stack, self._check_processes, 0.5)
        self.admin = AdminClient(self.client | FAST_RECOVERY)
        stack.callback(delattr, self, "admin")
        self.topics: set[str] = set()
        self.await_health()

    @abstractmethod
    def prepare(self, node: int) -> list[str]:
        """Returns the command that starts the broker."""

    @abstractmethod
    def controller(self) -> int:
        """The leader of the metadata quorum."""

    def victim(self, role: str) -> int:
        controller = self.controller()
        return controller if role == "controller" else min(set(NODES) - {controller})

    def _check_processes(self) -> None:
        for broker in self.brokers.values():
            assert not broker.has_failed(), f"{broker.name} has exited: {broker.log.read_text()[-500:]}"

    def thaw(self) -> None:
        for drives in self.drives.values():
            for drive in drives:
                drive.thaw()

    def command(self, arguments: str, check: bool = True) -> str:
        """Runs a client command of `ringlog`."""
        command = ["setpriv", "--pdeathsig", "KILL", os.environ["RINGLOG_BIN"], *arguments.split()]
        done = subprocess.run([*command, "-b", self.bootstrap], capture_output=True, text=True)
        assert done.returncode == 0 or not check, f"ringlog {arguments}: {done.stderr}{done.stdout}"
        return done.stdout

    def json(self, arguments: str) -> Any:
        return json.loads(self.command(f"{arguments} --json"))

    def create(self, topic: str, replicas: Sequence[list[int]] = BALANCED, keep_all: bool = True) -> None:
        config = {"min.insync.replicas": str(min(2, len(replicas[0])))} | ({} if keep_all else SHORT_RETENTION)
        new = NewTopic(topic, len(replicas), replica_assignment=list(replicas), config=config)
        self.admin.create_topics([new])[topic].result()
        self.topics.add(topic)
        self.await_health()

    def partitions(self, topic: str) -> Any:
        return self.admin.list_topics(timeout=waits.patience_s).topics[topic].partitions

    def is_healthy(self) -> bool:
        """Also elects the preferred leaders, once all ISRs are complete."""
        try:
            metadata = self.admin.list_topics(timeout=1)
        except KafkaException:
            return False
        if len(metadata.brokers) < len(NODES) or self.topics - set(metadata.topics):
            return False
        partitions = [it for topic in metadata.topics.values() for it in topic.partitions.values()]
        if any(len(it.isrs) < len(it.replicas) for it in partitions):
            return False
        if all(it.leader == it.replicas[0] for it in partitions):
            return True
        self.command("cluster elect", check=False)
        return False

    def await_health(self) -> None:
        waits.until(self.is_healthy, "all brokers serve, all ISRs are complete and the preferred replicas lead", 0.1)

    def logged(self, text: str) -> list[str]:
        return [line for it in self.brokers.values() for line in it.log.read_text().splitlines() if text in line]

    def proc(self, node: int, name: str) -> Path:
        return Path(f"/proc/{self.brokers[node].child.pid}/{name}")

    def cpu_s(self) -> float:
        """The user and system time of all brokers."""
        stats = [self.proc(node, "stat").read_text().rpartition(")")[2].split() for node in NODES]
        return sum(int(fields[11]) + int(fields[12]) for fields in stats) / os.sysconf("SC_CLK_TCK")

    def peak_rss_mib(self) -> int:
        """The highest of any broker since it started."""
        return max(int(re.findall(r"VmHWM:\s*(\d+)", self.proc(node, "status").read_text())[0]) for node in NODES) >> 10
