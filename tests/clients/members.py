"""Runs group members of Java, librdkafka and franz-go, and collects their events.

Each library has a program that reads commands until its standard input ends:

    classic|consumer|share MEMBER GROUP TOPIC ASSIGNOR INSTANCE_ID     `^` starts a pattern; `-` is no instance id
    close MEMBER

The programs append events to one file, which therefore orders them. Each follows `event MEMBER`:

    assigned|revoked|lost TOPIC PARTITION
    delivered VALUE DELIVERY_COUNT
    accepted VALUE                             the broker has confirmed the acknowledgement
    error MESSAGE
    closed

A consumer commits after each poll. A share consumer acts on the value's prefix: `accept`, `reject`, `release`, `retry`
(release the first delivery) or `renew` (then accept; librdkafka cannot renew).
"""

import collections
import dataclasses
import json
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path
from typing import Any

from confluent_kafka import OFFSET_BEGINNING, Consumer, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, AlterConfigOpType, ConfigEntry, ConfigResource, NewTopic
from harness import HERE, JAVA_FLAGS, ROOT, eventually, same
from installed import CACHE, kafka_libs, need
from secured import Login
from test_security import librdkafka_settings

LIBRARIES = "java", "librdkafka", "franz_go"
PARTITIONS = 6
# Kafka's default prefix of dead-letter topics.
DEAD_LETTERS = "dlq."


def program(library: str, login: Login, directory: Path) -> list[str]:
    if library == "librdkafka":
        settings = {**librdkafka_settings(login), "reconnect.backoff.max.ms": 500}
        return [sys.executable, f"{HERE}/librdkafka_members.py", json.dumps(settings)]
    if library == "franz_go":
        need("go")
        logins = json.dumps([dataclasses.asdict(login)])
        return ["env", f"LOGINS={logins}", f"{CACHE}/goclients", login.bootstrap.split(",")[0], "-", "franzMembers"]
    flags = [*JAVA_FLAGS.split(), f"-Dlog4j2.configurationFile={ROOT}/tools/peers/kafka/log4j2.properties"]
    classes = f"{kafka_libs()}/*:{CACHE}/clients.jar"
    return ["java", *flags, "-cp", classes, "Members", str(login.java_properties(directory))]


class Events:
    """Reads the file of events. A partition with two owners, or a record that is accepted twice, raises an error."""

    def __init__(self, path: Path) -> None:
        path.touch()
        self.path, self.position = path, 0
        self.owners: dict[tuple[str, int], str] = {}
        self.counts: collections.Counter[tuple[str, str]] = collections.Counter()  # by member and event
        self.deliveries: dict[str, list[int]] = {}
        self.accepted: set[str] = set()
        self.errors: list[str] = []

    def update(self) -> str:
        """Applies and returns the new lines."""
        with self.path.open("rb") as file:
            file.seek(self.position)
            data = b"".join(file.read().rpartition(b"\n")[:2])
        self.position += len(data)
        for line in data.decode().splitlines():
            # Another program may have written a part of a log message.
            _, found, event = line.partition("event member-")
            if found:
                self._apply(*f"member-{event}".split())
        return data.decode()

    def _apply(self, member: str, event: str, *arguments: str) -> None:
        # `eventually` would retry after an AssertionError.
        self.counts[member, event] += 1
        match [event, *arguments]:
            case ["assigned", topic, index]:
                if (owner := self.owners.setdefault((topic, int(index)), member)) != member:
                    print(self.path.read_text())
                    raise RuntimeError(f"{member} and {owner} both own {topic}-{index}")
            case ["revoked", topic, index]:
                del self.owners[topic, int(index)]
            case ["lost", topic, index]:
                raise RuntimeError(f"{member} has lost {topic}-{index}")
            case ["delivered", value, count]:
                self.deliveries.setdefault(value, []).append(int(count))
            case ["accepted", value]:
                if value in self.accepted:
                    raise RuntimeError(f"{value} was accepted twice")
                self.accepted.add(value)
            case ["error", *message]:
                self.errors.append(" ".join([member, *message]))

    def owned_by(self, member: str) -> list[tuple[str, int]]:
        return sorted(partition for partition, owner in self.owners.items() if owner == member)


class Group:
    """An administrator's view of a group, and of its topic, which has the same name."""

    def __init__(self, name: str, login: Login) -> None:
        self.name = name
        self.settings = {**librdkafka_settings(login), "log_level": 0, "reconnect.backoff.max.ms": 500}
        self.admin = AdminClient(self.settings)
        # With more requests in flight, the first records of a partition that Kafka is still creating can be lost.
        self.producer = Producer({**self.settings, "enable.idempotence": True, "max.in.flight": 1})
        self.written: list[str] = []
        self.count = 0  # includes the values that a long run has dropped from `written`
        self.places: dict[str, tuple[int, int]] = {}
        self.create_topic(name)

    def create_topic(self, name: str, config: dict[str, str] | None = None) -> None:
        self.admin.create_topics([NewTopic(name, PARTITIONS, config=config or {})])[name].result()
        eventually(lambda: name in self.admin.list_topics().topics, f"{name} is listed")

    def configure(self, settings: dict[str, object]) -> None:
        entries = [ConfigEntry(k, str(v), incremental_operation=AlterConfigOpType.SET) for k, v in settings.items()]
        change = ConfigResource("group", self.name, incremental_configs=entries)
        self.admin.incremental_alter_configs([change])[change].result()

        def is_applied() -> bool:
            [found] = self.admin.describe_configs([ConfigResource("group", self.name)]).values()
            return all(found.result()[name].value == str(value) for name, value in settings.items())

        eventually(is_applied, "the group's settings apply")

    def enable_dead_letters(self) -> Any:
        """Returns a consumer of the dead-letter topic."""
        topic, prefix = DEAD_LETTERS + self.name, "errors.deadletterqueue"
        self.create_topic(topic, {f"{prefix}.group.enable": "true"})
        self.configure({f"{prefix}.topic.name": topic, f"{prefix}.copy.record.enable": "true"})
        consumer = Consumer({**self.settings, "group.id": topic, "enable.auto.commit": False})
        consumer.assign([TopicPartition(topic, index, OFFSET_BEGINNING) for index in range(PARTITIONS)])
        return consumer

    def write(self, action: str = "accept", topic: str = "") -> None:
        """Sends a record with a new value to each partition."""
        for index in range(PARTITIONS):
            value = f"{action}-{self.count}"
            self.count += 1
            self.written.append(value)
            self.producer.produce(topic or self.name, value, value, index, on_delivery=self._on_delivery)
        self.producer.poll(0)

    def _on_delivery(self, error: Any, message: Any) -> None:
        same(error, None, "the producer's error")
        self.places[message.value().decode()] = message.partition(), message.offset()

    def describe(self) -> Any:
        return self.admin.describe_consumer_groups([self.name])[self.name].result()


class Members:
    """The members of one group, in one process per library."""

    def __init__(self, group: Group, login: Login, directory: Path) -> None:
        self.group, self.login, self.directory = group, login, directory
        self.events = Events(directory / f"{group.name}.log")
        self.processes: dict[str, subprocess.Popen[str]] = {}
        self.libraries: dict[str, str] = {}  # by running member
        self.started = 0

    def start(self, library: str, protocol: str, assignor: str = "uniform", topic: str = "", static: str = "-") -> str:
        if library not in self.processes:
            with self.events.path.open("a") as log:
                command = program(library, self.login, self.directory)
                process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=log, stderr=log, text=True)
            self.processes[library] = process
        self.started += 1
        name = f"member-{library}-{self.started}"
        self.libraries[name] = library
        self._send(library, protocol, name, self.group.name, topic or self.group.name, assignor, static)
        return name

    def _send(self, library: str, *words: str) -> None:
        print(">", *words)
        print(*words, file=self.processes[library].stdin, flush=True)

    def close(self, *names: str) -> None:
        """Closes these members, or all."""
        names = names or tuple(self.libraries)
        for name in names:
            self._send(self.libraries.pop(name), "close", name)
        self.wait(lambda: all(self.events.counts[name, "closed"] for name in names), f"{names} have closed")

    def wait(self, condition: Callable[[], object], what: str) -> None:
        def holds() -> object:
            exited = [library for library, process in self.processes.items() if process.poll() is not None]
            print(self.events.update(), end="")
            if exited:
                raise RuntimeError(f"{exited} exited")
            return condition()

        eventually(holds, what)

    def settle(self, partitions: int = PARTITIONS) -> None:
        """Writes records until the members own equal shares."""

        def is_even() -> bool:
            if len(self.group.written) - len(self.events.deliveries) < 10 * PARTITIONS:
                self.group.write()
            return all(len(self.events.owned_by(name)) * len(self.libraries) == partitions for name in self.libraries)

        self.wait(is_even, f"{list(self.libraries)} share {partitions} partitions")

    def catch_up(self) -> None:
        self.wait(lambda: set(self.events.deliveries) == set(self.group.written), "every record is delivered")
