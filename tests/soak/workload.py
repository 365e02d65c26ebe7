"""The clients that run all the time.

An idempotent producer writes the tiered topic EVENTS and the compacted TABLE. A classic group and a consumer group copy
the events to tiered topics in transactions. A share group works on JOBS.

Retention is by size, and the producer waits for the slowest reader. So no record expires unread, even on a slow host.
"""

import collections
import contextlib
import functools
import json
import sys
import threading
import time
from collections.abc import Iterator, Mapping
from typing import Any

import members
from cluster import SoakCluster
from confluent_kafka import Producer
from confluent_kafka.admin import AdminClient, NewTopic
from exactly_once import PROTOCOLS
from harness import HERE, same
from ledger import KEYS, KEYS_PER_PARTITION, PARTITIONS, STEPS, Jobs, table_record
from queue_load import Queue
from rig import waits
from rig.brokers import Process
from rig.records import Sequences, consumer_of, record
from test_security import librdkafka_settings

PREFIX = "soak."
# The user `app` has its access only through this role.
ROLE = "soak"
EVENTS, TABLE, JOBS = (PREFIX + name for name in ("events", "table", "jobs"))
# The name of each is also that of the group which writes it.
COPIES = [PREFIX + protocol for protocol in PROTOCOLS]
TIERED = [EVENTS, *COPIES]
FORBIDDEN, SCHEMAS = "forbidden", "_schemas"
# Written once, and read only by the checks of a flipped bit.
COLD = PREFIX + "cold"
# The prefix of topics that exist only during one fault.
SCRATCH = PREFIX + "scratch."
DURABILITIES = "quorum", "async", "commit"
TICK_S = 0.25
TICKS_PER_JOB = 4
# In ticks: how far the live readers may lag, where a read of the history starts, and what retention must keep.
LAG_MAX, HISTORY, RETAINED = 120, 180, 360
TOMBSTONE_S = 60
SESSION_MS = 6000


def client_settings(cluster: SoakCluster) -> dict[str, Any]:
    return {**librdkafka_settings(cluster.login), "log_level": 0, "reconnect.backoff.max.ms": 1000}


def reader_settings(cluster: SoakCluster) -> dict[str, Any]:
    return client_settings(cluster) | {"group.id": PREFIX + "reader"}


def group_offsets(cluster: SoakCluster, group: str) -> list[int]:
    partitions = cluster.json("group", "describe", group)["groups"][0]["partitions"]
    return [it["committed_offset"] or 0 for it in sorted(partitions, key=lambda it: it["partition"])]


def configs(settings: Mapping[str, object]) -> list[str]:
    return [f"--config={name}={value}" for name, value in settings.items()]


def create_topic(cluster: SoakCluster, name: str, replicas: list[list[int]], settings: dict[str, str]) -> None:
    admin = AdminClient(client_settings(cluster))
    admin.create_topics([NewTopic(name, len(replicas), replica_assignment=replicas, config=settings)])[name].result()


def assign_durabilities(cluster: SoakCluster, turn: int) -> None:
    """Only one broker fails at a time, so no durability may lose a record."""
    for n, topic in enumerate([*TIERED, TABLE, JOBS], turn):
        cluster.client("topic", "alter", topic, f"--config=ringlog.durability={DURABILITIES[n % len(DURABILITIES)]}")


def provision(cluster: SoakCluster, size: int) -> None:
    cluster.client("user", "create", "app", stdin=cluster.login.password)
    cluster.client("role", "create", ROLE, "User:app")
    resources = [f"--{kind}={PREFIX}" for kind in ("topic", "group", "transactional-id", "subject")]
    resources += [f"--{kind}={members.DEAD_LETTERS}{PREFIX}" for kind in ("topic", "group")]
    cluster.client("acl", "add", f"--principal=Role:{ROLE}", "--operation=all", "--prefixed", *resources)
    create = functools.partial(cluster.client, "topic", "create", f"--partitions={PARTITIONS}")
    tiered = {"remote.storage.enable": "true", "local.retention.ms": 10_000, "segment.ms": 10_000}
    # With the largest overhead of a record: a batch of its own. The copies also hold aborted records.
    retained = (RETAINED + 1) * KEYS_PER_PARTITION * (size + 100)
    create(EVENTS, *configs({**tiered, "retention.bytes": retained}))
    create(*COPIES, *configs({**tiered, "retention.bytes": retained * 2}))
    compacted = {"cleanup.policy": "compact", "min.cleanable.dirty.ratio": 0.1, "segment.ms": 15_000}
    create(TABLE, *configs({**compacted, "delete.retention.ms": TOMBSTONE_S * 1000, "ringlog.search.index": "always"}))
    cluster.client("topic", "create", FORBIDDEN)
    cluster.client("group", "config", "set", COPIES[-1], f"consumer.session.timeout.ms={SESSION_MS}")


def start_workers(stack: contextlib.ExitStack, cluster: SoakCluster, queue: Queue) -> list[Process]:
    workers = []
    for library in members.LIBRARIES:
        command = members.program(library, cluster.login, cluster.tls)
        workers.append(Process(stack, queue.events.path, command, f"share-{library}", queue.join_command(library)))
    for protocol, copy in zip(PROTOCOLS, COPIES, strict=True):
        for n in range(2):
            command = [sys.executable, f"{HERE}/copy_worker.py", json.dumps(client_settings(cluster)), EVENTS, copy]
            command += [f"{copy}{n}", str(SESSION_MS), protocol, "1"]
            workers.append(Process(stack, cluster.directory / f"{protocol}{n}.log", command))
    return workers


class Writer:
    """Writes the events and the table. Each record must be acknowledged, at the offset that follows from its tick."""

    def __init__(self, cluster: SoakCluster, size: int) -> None:
        self.producer = Producer({**client_settings(cluster), "enable.idempotence": True, "linger.ms": 2})
        self.size, self.ticks = size, 0
        self.pending: collections.Counter[int] = collections.Counter()  # records by tick
        self.acknowledged = 0  # ticks
        self.timestamps: dict[int, int] = {}  # by retained tick
        self.latencies: list[float] = []

    def write(self) -> None:
        tick = self.ticks
        self.timestamps[tick] = max(int(time.time() * 1000), self.timestamps.get(tick - 1, 0) + 1)
        self.timestamps.pop(tick - RETAINED, None)
        for index, key in enumerate(KEYS):
            partition, place = divmod(index, KEYS_PER_PARTITION)
            self._send(EVENTS, partition, tick * KEYS_PER_PARTITION + place, key, record(key, tick, self.size))
        for partition in range(PARTITIONS):
            for offset in range(tick * STEPS, (tick + 1) * STEPS):
                self._send(TABLE, partition, offset, *table_record(partition, offset))
        self.ticks += 1

    def _send(self, topic: str, partition: int, offset: int, key: str, value: bytes | None) -> None:
        self.pending[self.ticks] += 1
        report = functools.partial(self._on_delivery, self.ticks, offset)
        self.producer.produce(topic, value, key, partition, on_delivery=report, timestamp=self.timestamps[self.ticks])

    def _on_delivery(self, tick: int, offset: int, error: Any, message: Any) -> None:
        same(error, None, "the producer's error")
        # librdkafka knows no offset if the response to a later batch implied the acknowledgement.
        if message.offset() is not None:
            same(message.offset(), offset, f"the acknowledged offset in {message.topic()}-{message.partition()}")
        self.latencies.append(message.latency())
        self.pending[tick] -= 1
        while self.pending.get(self.acknowledged) == 0:
            del self.pending[self.acknowledged]
            self.acknowledged += 1


class Workload:
    def __init__(self, stack: contextlib.ExitStack, cluster: SoakCluster, size: int) -> None:
        self.cluster, self.tasks, self.size = cluster, cluster.tasks, size
        self.queue = Queue(JOBS, cluster.login, cluster.directory, SESSION_MS)
        small = configs({"retention.bytes": 12_000, "segment.ms": 30_000})
        cluster.client("topic", "alter", JOBS, members.DEAD_LETTERS + JOBS, *small)
        self.jobs = Jobs(self.queue.group.written, self.queue.events, self.queue.dead, kept=3000)
        self.workers = start_workers(stack, cluster, self.queue)
        starts = {(topic, n): 0 for topic in TIERED for n in range(PARTITIONS)}
        self.writer, self.consumer = Writer(cluster, size), consumer_of(reader_settings(cluster), starts)
        self.read = {topic: Sequences(topic, KEYS, size) for topic in TIERED}
        self.is_writing, self.due, self.steps = True, time.monotonic(), 0
        self.pin: int | None = None
        # The share group's start offsets have passed this tick. Retention would hide a later job that is stuck.
        self.settled = 0
        self.lock = threading.Lock()

    def progress(self) -> dict[str, int]:
        """The number of ticks that each client has finished."""
        ends = {topic: sequences.end() for topic, sequences in self.read.items()}
        jobs = self.jobs.finished // members.PARTITIONS * TICKS_PER_JOB
        return {**ends, JOBS: jobs, "producer": self.writer.acknowledged}

    def finished(self) -> int:
        return min(self.progress().values())

    def catch_up(self) -> None:
        ticks = self.writer.ticks
        waits.until(lambda: self.finished() >= ticks, f"all clients have finished tick {ticks}")

        def is_settled() -> bool:
            return min(group_offsets(self.cluster, JOBS), default=0) * TICKS_PER_JOB >= ticks

        waits.until(is_settled, f"the share group has settled tick {ticks}", every_s=1)
        self.settled = ticks

    @contextlib.contextmanager
    def history(self) -> Iterator[tuple[int, int]]:
        """Yields an old tick and its timestamp, and keeps retention from reaching it."""
        with self.lock:
            self.pin = max(0, self.writer.ticks - HISTORY)
        yield self.pin, self.writer.timestamps[self.pin]
        self.pin = None

    def step(self) -> None:
        with self.lock:
            ticks = self.writer.ticks
            is_pinned = any(pin is not None and ticks >= pin + RETAINED for pin in (self.pin, self.settled))
            if self.is_writing and not is_pinned and ticks < self.finished() + LAG_MAX:
                self.writer.write()
                if ticks % TICKS_PER_JOB == 0:
                    self.queue.write()
        self.due = max(self.due + TICK_S, time.monotonic() - 1)
        # A latency ends when its report is polled.
        while self.writer.producer.poll(max(0, self.due - time.monotonic())):
            pass
        for message in self.consumer.consume(1000, 0):
            same(message.error(), None, "the consumer's error")
            self.read[message.topic()].add_message(message)
            self.tasks.work[f"records of {message.topic()}"] += 1
        self.steps += 1
        if self.steps % TICKS_PER_JOB == 0:
            self._check_jobs()
            for worker in filter(Process.has_failed, self.workers):
                self.tasks.work["worker restarts"] += 1
                worker.start()

    def _check_jobs(self) -> None:
        self.queue.check()
        self.jobs.advance()
        self.queue.group.places.clear()
        self.queue.events.errors.clear()
        for library in members.LIBRARIES:
            self.tasks.work[f"jobs accepted by {library}"] = self.queue.events.counts[f"member-{library}", "accepted"]
