"""A cluster with TLS, SASL, ACLs, tiered storage and two data directories per broker."""

import base64
import contextlib
import json
import re
import shutil
import subprocess
import threading
import uuid
from http.client import HTTPConnection, HTTPException
from pathlib import Path
from typing import Any

import exactly_once
from drive import Drive
from exactly_once import PATIENCE_S, Process
from harness import ROOT, same
from ports import reserve
from secured import PASSWORD, Login
from tasks import Tasks

MIB = 1 << 20
# A restart would hide leaks in the process, so this broker is only paused.
NEVER_KILLED = 1
# This broker keeps its directories, with whatever its kills leave there.
NEVER_REMOVED = 2
SHARDS, WAL_MIB = 2, 16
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
    # Whatever grows up to a limit must reach it during the warm-up.
    "ringlog.memory.total.bytes": 512 * MIB,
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


class CommandFailed(Exception):
    """A `ringlog` command has exited with an error."""


class Log:
    """The output of a server."""

    def __init__(self, path: Path) -> None:
        self.path, self.checked, self.lock = path, 0, threading.Lock()
        # An error is allowed if it contains one of these.
        self.expected: list[str] = []
        path.touch()

    def end(self) -> int:
        return self.path.stat().st_size

    def _read(self, start: int) -> bytes:
        with self.path.open("rb") as file:
            file.seek(start)
            return b"".join(file.read().rpartition(b"\n")[:2])

    def find(self, start: int, *words: str) -> list[str]:
        lines = self._read(start).decode(errors="replace").splitlines()
        return [line for line in lines if all(word in line for word in words)]

    def check(self) -> None:
        with self.lock:
            data = self._read(self.checked)
            self.checked += len(data)
            errors = re.findall(r"(?m)^.*(?: ERROR |panicked at|fatal:).*", data.decode(errors="replace"))
            same([it for it in errors if not any(word in it for word in self.expected)], [], f"errors in {self.path}")


class Broker:
    """A node id with its ports. After a removal, it can join again with empty directories."""

    def __init__(self, directory: Path, node: int) -> None:
        self.node, self.port = node, reserve((0, 1, 2))
        self.data, self.log = directory / f"data/{node}", Log(directory / f"broker{node}.log")
        self.directories = [self.data / name for name in "ab"]
        self.drive: Drive | None = None
        self.is_portable = False

    def mount_drive(self, stack: contextlib.ExitStack, index: int, mib: int) -> None:
        """Puts a directory on a drive that can stall. Directory 0 has the metadata log."""
        root = self.directories[index]
        self.data.mkdir()
        self.drive = Drive(stack, root, mib, write_cache=False)
        self.directories[index] = self.drive.path / "data"
        self.directories[index].mkdir()
        # A failed run keeps its data, but the drive is in memory.
        stack.callback(shutil.copytree, self.directories[index], root.with_suffix(".copy"))

    def arguments(self) -> list[str]:
        return [f"--data-dir={directory}" for directory in self.directories]

    def files(self, pattern: str) -> list[Path]:
        return [path for directory in self.directories for path in directory.glob(pattern)]

    def get(self, route: str) -> str | None:
        """The body, or None if the broker is down, paused or not ready."""
        http = HTTPConnection("127.0.0.1", self.port + 2, timeout=3)
        with contextlib.suppress(OSError, HTTPException), contextlib.closing(http):
            http.request("GET", route)
            if (response := http.getresponse()).status == 200:
                return response.read().decode()
        return None

    def metric(self, name: str, *labels: str) -> float | None:
        """The sum of the series that have these labels, or None if there is none."""
        series = re.findall(rf"(?m)^ringlog_{name}\b(.*) (\S+)$", self.get("/metrics") or "")
        values = [float(value) for found, value in series if all(label in found for label in labels)]
        return sum(values) if values else None


class Cluster:
    def __init__(self, tasks: Tasks, binary: Path, directory: Path, voters: int, spares: int) -> None:
        directory.mkdir(exist_ok=True)
        self.tasks, self.binary, self.directory = tasks, binary, directory
        self.tls, self.archive = directory / "data/tls", directory / "data/archive"
        self.brokers = {node: Broker(directory, node) for node in range(1, voters + spares + 1)}
        self.founders, self.spares = list(self.brokers)[:voters], list(self.brokers)[voters:]
        self.processes: dict[int, Process] = {}
        for nodes in self.founders, self.spares:
            self.run("tls", "init", "--dir", self.tls, *(f"--node={n}=127.0.0.1:{self.brokers[n].port}" for n in nodes))
        self.bootstrap = ",".join(f"127.0.0.1:{broker.port}" for broker in self.brokers.values())
        self.login = Login("app", self.bootstrap, f"{self.tls}/ca.pem", "SCRAM-SHA-256", PASSWORD)
        self.login.java_properties(self.tls)

    def run(self, *arguments: object, stdin: str = "") -> str:
        words = [str(argument) for argument in arguments]
        command = ["setpriv", "--pdeathsig", "KILL", str(self.binary), *words]
        done = subprocess.run(command, input=stdin, capture_output=True, text=True, timeout=PATIENCE_S)
        if done.stderr:
            with (self.directory / "commands.log").open("a") as log:
                log.write(f"{self.tasks.seconds():.0f} s: {' '.join(words)}\n{done.stderr}")
        if done.returncode != 0:
            raise CommandFailed(f"ringlog {' '.join(words)}: {done.stderr[-2000:]}{done.stdout[-500:]}".strip())
        return done.stdout

    def client(self, *arguments: object, user: str = "admin", stdin: str = "", node: int | None = None) -> str:
        bootstrap = f"127.0.0.1:{self.brokers[node].port}" if node else self.bootstrap
        config = self.tls / f"{user}.properties"
        return self.run(*arguments, "-b", bootstrap, "-F", config, "--timeout=2m", stdin=stdin)

    def json(self, *arguments: object, node: int | None = None) -> Any:
        return json.loads(self.client(*arguments, "--json", node=node))

    def topic_directory(self, topic: str) -> str:
        (described,) = self.json("topic", "describe", topic)["topics"]
        return str(uuid.UUID(bytes=base64.urlsafe_b64decode(described["id"] + "==")))

    def form(self) -> None:
        for node in self.founders:
            self._start(node, {})
        self.await_health()

    def _start(self, node: int, joining: dict[str, str]) -> None:
        broker, config = self.brokers[node], self.tls / f"node-{node}/soak.properties"
        settings = dict(re.findall(r"(?m)^([\w.]+)=(.*)", config.with_name("server.properties").read_text()))
        if joining:
            settings.pop("ringlog.voters", None)
        settings |= {**SETTINGS, **joining, "ringlog.remote.url": f"file://{self.archive}"}
        settings["default.replication.factor"] = len(self.founders)
        config.write_text("".join(f"{name}={value}\n" for name, value in settings.items()))
        command = [str(self.binary), "start", f"--config={config}", *broker.arguments()]
        if broker.is_portable:
            command.insert(0, f"{ROOT}/tests/without-io-uring")
        # `close` ends the process. A shared stack would hold on to every removed broker.
        self.processes[node] = Process(contextlib.ExitStack(), broker.log.path, command)

    def add(self) -> int:
        node = self.spares.pop(0)
        self._start(node, {"ringlog.join": ",".join(f"127.0.0.1:{self.brokers[n].port + 1}" for n in self.processes)})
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
            del self.processes[node]

    def shut_down(self, *nodes: int) -> None:
        """The brokers must stop cleanly, and their directories must pass `ringlog check`."""
        for node in nodes:
            self.processes[node].is_killed = True
            self.processes[node].child.terminate()
        for node in nodes:
            same(self.processes[node].child.wait(PATIENCE_S), 0, f"the exit code of broker {node}")
            self.run("check", *self.brokers[node].arguments())

    def await_health(self, extra_s: float = 0) -> None:
        def is_healthy() -> bool:
            self._check_processes()
            if any(self.brokers[node].get("/health/synced") is None for node in self.processes):
                return False
            status = self.json("cluster", "status")
            (self.directory / "status.json").write_text(json.dumps(status, indent=1))
            states = {member["node"]: member["state"] for member in status["members"]}
            problems = "partitions_without_leader", "under_replicated_partitions", "moving_partitions"
            return states == dict.fromkeys(self.processes, "serving") and not any(status[it] for it in problems)

        self.tasks.until(is_healthy, "all brokers serve and are in sync (see status.json)", every_s=1, extra_s=extra_s)

    def _check_processes(self) -> None:
        same([it.name for it in list(self.processes.values()) if it.has_failed()], [], "brokers that have exited")

    def check(self) -> None:
        for broker in self.brokers.values():
            broker.log.check()
        self._check_processes()

    def close(self) -> None:
        for process in self.processes.values():
            process.kill()
