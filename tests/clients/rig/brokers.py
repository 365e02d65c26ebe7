"""Launches brokers, clusters and other processes. A process ends with its stack, or with the thread that started it."""

import base64
import json
import os
import re
import subprocess
import tempfile
import threading
import time
import uuid
from collections.abc import Iterator, Mapping
from contextlib import ExitStack, closing, contextmanager, suppress
from http.client import HTTPConnection, HTTPException
from pathlib import Path
from typing import Any

from ports import reserve

from . import waits

BINARY = os.environ.get("RINGLOG_BIN") or str(Path(__file__).parents[3] / "target/release/ringlog")
ANY_PORT = "--listen=127.0.0.1:0"
DIES_WITH_PARENT = "setpriv", "--pdeathsig", "KILL"


def set_flags(settings: Mapping[str, object]) -> list[str]:
    return [word for name, value in settings.items() for word in ("--set", f"{name}={value}")]


class CommandFailed(Exception):
    """A `ringlog` command has exited with an error."""


class Log:
    """The output of a process."""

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

    def text(self, start: int = 0) -> str:
        return self._read(start).decode(errors="replace")

    def find(self, start: int, *words: str) -> list[str]:
        return [line for line in self.text(start).splitlines() if all(word in line for word in words)]

    def check(self) -> None:
        with self.lock:
            data = self._read(self.checked)
            self.checked += len(data)
            errors = re.findall(r"(?m)^.*(?: ERROR |panicked at|fatal:).*", data.decode(errors="replace"))
            unexpected = [it for it in errors if not any(word in it for word in self.expected)]
            assert not unexpected, f"errors in {self.path}: {unexpected[:3]}"


class Process:
    """A server or a worker. It starts at once if it has a command."""

    def __init__(self, stack: ExitStack, log: Path, command: list[str], name: str = "", stdin: str = "") -> None:
        self.stack, self.log, self.command = stack, Log(log), command
        self.name, self.stdin, self.starts = name or log.stem, stdin, 0
        if command:
            self.start()

    def start(self) -> None:
        self.log_start = self.log.end()
        with self.log.path.open("a") as log:
            command = [*DIES_WITH_PARENT, *self.command]
            self.child = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=log, stderr=log, text=True)
        print(self.stdin, end="", file=self.child.stdin, flush=True)
        if not self.starts:
            self.stack.callback(self.kill)
        self.starts += 1
        self.is_killed = False

    def kill(self) -> None:
        self.is_killed = True
        self.child.kill()
        self.child.wait()

    def has_failed(self) -> bool:
        return not self.is_killed and self.child.poll() is not None

    def check_alive(self) -> None:
        assert not self.has_failed(), f"{self.name} has exited: {self.log.text()[-2000:]}"

    def printed(self, pattern: str) -> list[str]:
        """The matches in the output since the last start."""
        self.check_alive()
        return re.findall(pattern, self.log.text(self.log_start), re.MULTILINE)

    def await_output(self, pattern: str) -> str:
        waits.until(lambda: self.printed(pattern), f"{self.name} prints {pattern}", 0.02)
        return self.printed(pattern)[0]


def stop_cleanly(*processes: Process) -> None:
    for process in processes:
        process.check_alive()
        process.is_killed = True
        process.child.terminate()
    for process in processes:
        code = process.child.wait(waits.patience_s)
        assert code == 0, f"{process.name} has stopped with exit code {code}: {process.log.text()[-2000:]}"


class Broker(Process):
    """A node with three consecutive ports: for clients, peers and HTTP. `launch` starts it."""

    READY = r"^ringlog ready: (\S+)"

    def __init__(self, stack: ExitStack, directory: Path, node: int = 1) -> None:
        super().__init__(stack, directory / f"broker{node}.log", [])
        self.node, self.port = node, reserve((0, 1, 2))
        self.address, self.peer_address, self.http_address = (f"127.0.0.1:{self.port + n}" for n in range(3))
        self.data = directory / f"data/{node}"
        self.directories = [self.data]
        # Commands that execute the rest of the command line.
        self.wrappers: list[str] = []

    def data_flags(self) -> list[str]:
        return [f"--data-dir={directory}" for directory in self.directories]

    def launch(self, *flags: str, binary: str = BINARY) -> None:
        self.command = [*self.wrappers, binary, "start", *self.data_flags(), *flags]
        self.start()

    def is_ready(self) -> bool:
        return bool(self.printed(self.READY))

    def await_ready(self) -> str:
        """Returns the address of the first listener."""
        return self.await_output(self.READY)

    def files(self, pattern: str) -> list[Path]:
        return [path for directory in self.directories for path in directory.glob(pattern)]

    def get(self, route: str) -> str | None:
        """The body, or None if the broker is down, paused or not ready."""
        with suppress(OSError, HTTPException), closing(HTTPConnection(self.http_address, timeout=3)) as http:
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
    """Brokers on loopback. `start` or `start_secured` launches them."""

    def __init__(self, stack: ExitStack, directory: Path, size: int = 3, binary: str = BINARY) -> None:
        directory.mkdir(exist_ok=True)
        self.directory, self.tls, self.binary = directory, directory / "data/tls", binary
        self.brokers = {node: Broker(stack, directory, node) for node in range(1, size + 1)}
        # The brokers that belong to the cluster, even if a fault has stopped them.
        self.members: dict[int, Broker] = {}
        self.bootstrap = ",".join(broker.address for broker in self.brokers.values())

    def launch(self, node: int, *flags: str) -> None:
        self.brokers[node].launch(*flags, binary=self.binary)
        self.members[node] = self.brokers[node]

    def start(self, *flags: str) -> None:
        """Starts all brokers as voters, without security."""
        voters = ",".join(f"{node}@{broker.peer_address}" for node, broker in self.brokers.items())
        for node, it in self.brokers.items():
            addresses = f"--listen={it.address}", f"--peer-listen={it.peer_address}", f"--http={it.http_address}"
            self.launch(node, f"--node-id={node}", f"--voters={voters}", *addresses, *flags)
        self.await_ready()

    def init_tls(self, nodes: list[int]) -> None:
        """Writes certificates and settings. The nodes of the first call are the voters, and later ones join."""
        self.run("tls", "init", "--dir", self.tls, *(f"--node={node}={self.brokers[node].address}" for node in nodes))

    def start_secured(self, nodes: list[int], *flags: str) -> None:
        self.init_tls(nodes)
        for node in nodes:
            self.launch(node, f"--config={self.tls}/node-{node}/server.properties", *flags)
        self.await_ready()

    def await_ready(self) -> None:
        for broker in self.members.values():
            broker.await_ready()

    def check_alive(self) -> None:
        for broker in list(self.members.values()):
            broker.check_alive()

    def is_healthy(self) -> bool:
        self.check_alive()
        if any(broker.get("/health/synced") is None for broker in self.members.values()):
            return False
        status = self.json("cluster", "status")
        (self.directory / "status.json").write_text(json.dumps(status, indent=1))
        states = {member["node"]: member["state"] for member in status["members"]}
        problems = "partitions_without_leader", "under_replicated_partitions", "moving_partitions"
        return states == dict.fromkeys(self.members, "serving") and not any(status[it] for it in problems)

    def await_health(self, every_s: float = 0.1, extra_s: float = 0) -> None:
        waits.until(self.is_healthy, "all brokers serve and are in sync (see status.json)", every_s, extra_s)

    def run(self, *arguments: object, stdin: str = "") -> str:
        words = [str(argument) for argument in arguments]
        command = [*DIES_WITH_PARENT, self.binary, *words]
        done = subprocess.run(command, input=stdin, capture_output=True, text=True, timeout=waits.PATIENCE_S)
        if done.stderr:
            with (self.directory / "commands.log").open("a") as log:
                log.write(f"{time.strftime('%T', time.gmtime())} {' '.join(words)}\n{done.stderr}")
        if done.returncode != 0:
            raise CommandFailed(f"ringlog {' '.join(words)}: {done.stderr[-2000:]}{done.stdout[-500:]}".strip())
        return done.stdout

    def client(self, *arguments: object, user: str = "admin", stdin: str = "", node: int | None = None) -> str:
        login = ["-F", self.tls / f"{user}.properties"] if self.tls.exists() else []
        bootstrap = self.brokers[node].address if node else self.bootstrap
        return self.run(*arguments, "-b", bootstrap, *login, "--timeout=2m", stdin=stdin)

    def json(self, *arguments: object, node: int | None = None) -> Any:
        return json.loads(self.client(*arguments, "--json", node=node))

    def describe(self, topic: str, node: int | None = None) -> Any:
        return self.json("topic", "describe", topic, node=node)["topics"][0]

    def topic_directory(self, topic: str) -> str:
        return str(uuid.UUID(bytes=base64.urlsafe_b64decode(self.describe(topic)["id"] + "==")))


@contextmanager
def scratch() -> Iterator[tuple[ExitStack, Path]]:
    """A stack and a temporary directory for processes. A failure prints the ends of their logs."""
    with tempfile.TemporaryDirectory(prefix="ringlog-") as name, ExitStack() as stack:
        try:
            yield stack, Path(name)
        except Exception:
            for log in sorted(Path(name).glob("*.log")):
                print(f"--- {log.name}", *Log(log).text().splitlines()[-20:], sep="\n")
            raise


@contextmanager
def single_broker(*flags: str, env: Mapping[str, str] | None = None) -> Iterator[Broker]:
    """A ready broker, whose flags must give it a listener. It must stop cleanly."""
    with scratch() as (stack, directory):
        broker = Broker(stack, directory)
        broker.wrappers = ["env", *(f"{name}={value}" for name, value in (env or {}).items())]
        broker.launch(f"--http={broker.http_address}", *flags)
        broker.address = broker.await_ready()
        yield broker
        stop_cleanly(broker)


@contextmanager
def web_server(*arguments: str) -> Iterator[str]:
    """Runs a console or a registry, and yields its URL."""
    with scratch() as (stack, directory):
        server = Process(stack, directory / "server.log", [BINARY, *arguments, "--json", ANY_PORT])
        yield server.await_output(r'"url": *"([^"]+)"')
