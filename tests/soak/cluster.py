"""A cluster with TLS, SASL, ACLs, tiered storage and two data directories per broker."""

import contextlib
import re
import shutil
from pathlib import Path

import exactly_once
from harness import ROOT
from rig.brokers import Cluster, stop_cleanly
from rig.drive import Drive
from secured import PASSWORD, Login
from tasks import Tasks

MIB = 1 << 20
# A restart would hide leaks in the process, so this broker is only paused.
NEVER_KILLED = 1
# This broker keeps its directories, with whatever its kills leave there.
NEVER_REMOVED = 2
SHARDS, WAL_MIB = 2, 16
# The steady load uses a small part of both.
DRIVE_BYTES_PER_S, DRIVE_OPERATIONS_PER_S = 10_000_000, 1500
WITHOUT_IO_URING = f"{ROOT}/tests/without-io-uring"
SETTINGS = {
    **exactly_once.SETTINGS,
    "ringlog.shards": SHARDS,
    "ringlog.raft.profile": "dev",
    "remote.log.storage.system.enable": "true",
    "auto.create.topics.enable": "false",
    "group.consumer.heartbeat.interval.ms": 1000,
    "group.share.heartbeat.interval.ms": 1000,
    "leader.imbalance.check.interval.seconds": 10,
    # On an overloaded host, a login can take longer than the default allows.
    "ringlog.login.timeout.ms": 120_000,
    # All brokers share one volume, so moves cannot relieve it.
    "ringlog.balance.disk.max.percent": 100,
    # A short skew of a light load must move partitions between shards.
    "ringlog.balance.delay.ms": 10_000,
    "ringlog.balance.rest.ms": 30_000,
    "ringlog.balance.shard.cpu.percent": 0,
    # This total gives the shards memory pools.
    "ringlog.memory.total.bytes": 1536 * MIB,
    # Whatever grows up to a limit must reach it during the warm-up.
    "ringlog.budget.produce.bytes": 8 * MIB,
    "ringlog.budget.response.bytes": 8 * MIB,
    "ringlog.memory.bytes": 16 * MIB,
    # The audits add less than 1 MiB a minute.
    "ringlog.remote.cache.bytes": 4 * MIB,
    "ringlog.remote.delete.delay.ms": 10_000,
    "log.cleaner.dedupe.buffer.size": 2 * MIB,
    "log.cleaner.backoff.ms": 2000,
    "log.retention.check.interval.ms": 5000,
    "wal.max.bytes": WAL_MIB * MIB,
    "metadata.log.max.record.bytes.between.snapshots": 65_536,
    "offsets.topic.segment.bytes": MIB,
    "transaction.state.log.segment.bytes": MIB,
    "ringlog.audit.file.bytes": 65_536,
    "ringlog.audit.files": 2,
}


class SoakCluster(Cluster):
    """A removed broker becomes a spare, and can join again with empty directories."""

    def __init__(
        self, stack: contextlib.ExitStack, tasks: Tasks, binary: str, directory: Path, voters: int, spares: int
    ) -> None:
        super().__init__(stack, directory, voters + spares, binary)
        self.stack, self.tasks, self.archive = stack, tasks, directory / "data/archive"
        self.founders, self.spares = list(self.brokers)[:voters], list(self.brokers)[voters:]
        self.drives: dict[int, Drive] = {}
        self.metered: list[int] = []
        for broker in self.brokers.values():
            broker.directories = [broker.data / name for name in "ab"]
        for nodes in self.founders, self.spares:
            self.init_tls(nodes)
        self.login = Login("app", self.bootstrap, f"{self.tls}/ca.pem", "SCRAM-SHA-256", PASSWORD)
        self.login.java_properties(self.tls)

    def mount_drive(self, node: int, index: int, mib: int) -> None:
        """Puts a directory on a metered drive that can stall. Directory 0 has the metadata log."""
        broker = self.brokers[node]
        root = broker.directories[index]
        broker.data.mkdir()
        self.drives[node] = Drive(self.stack, root, mib, write_cache=False)
        broker.directories[index] = self.drives[node].path / "data"
        broker.directories[index].mkdir()
        # A failed run keeps its data, but the drive is in memory.
        self.stack.callback(shutil.copytree, broker.directories[index], root.with_suffix(".copy"))
        try:
            broker.wrappers += self.drives[node].limit(self.stack, DRIVE_BYTES_PER_S, DRIVE_OPERATIONS_PER_S)
            self.metered.append(node)
        except OSError as error:
            print(f"SKIP saturate cannot limit a drive with a cgroup: {error}")

    def form(self) -> None:
        for node in self.founders:
            self._start(node, {})
        self.await_health()

    def _start(self, node: int, joining: dict[str, str]) -> None:
        config = self.tls / f"node-{node}/soak.properties"
        settings = dict(re.findall(r"(?m)^([\w.]+)=(.*)", config.with_name("server.properties").read_text()))
        if joining:
            settings.pop("ringlog.voters", None)
        settings |= {**SETTINGS, **joining, "ringlog.remote.url": f"file://{self.archive}"}
        settings["default.replication.factor"] = len(self.founders)
        config.write_text("".join(f"{name}={value}\n" for name, value in settings.items()))
        self.launch(node, f"--config={config}")

    def add(self) -> int:
        node = self.spares.pop(0)
        self._start(node, {"ringlog.join": ",".join(broker.peer_address for broker in self.members.values())})
        self.await_health()
        return node

    def remove(self, node: int) -> None:
        self.client("cluster", "decommission", node)
        self.stop(node)
        shutil.rmtree(self.brokers[node].data)
        self.spares.append(node)

    def stop(self, *nodes: int) -> None:
        self.shut_down(*nodes)
        for node in nodes:
            del self.members[node]

    def shut_down(self, *nodes: int) -> None:
        """The brokers must stop cleanly, and their directories must pass `ringlog check`."""
        stop_cleanly(*(self.brokers[node] for node in nodes))
        for node in nodes:
            self.run("check", *self.brokers[node].data_flags())

    def await_health(self, every_s: float = 1, extra_s: float = 0) -> None:
        super().await_health(every_s, extra_s)

    def check(self) -> None:
        for broker in self.brokers.values():
            broker.log.check()
        self.check_alive()
