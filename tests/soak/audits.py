"""Checks that read old records again during the faults: from the archive, by searches, and after compaction."""

import random
import time
from collections.abc import Callable
from typing import Any

from cluster import SoakCluster
from confluent_kafka import OFFSET_BEGINNING
from harness import raises, same
from ledger import KEYS, PARTITIONS, PERMANENT_KEYS, STEPS, Table
from rig import records
from rig.brokers import CommandFailed
from rig.records import Sequences
from workload import FORBIDDEN, TABLE, TIERED, TOMBSTONE_S, Workload, reader_settings


def scan(cluster: SoakCluster, topic: str, starts: list[int], visit: Callable[[Any], None]) -> None:
    """Reads each partition from its offset in `starts` to its end."""
    records.scan(reader_settings(cluster), {(topic, n): start for n, start in enumerate(starts)}, visit)


def check_static(cluster: SoakCluster, topic: str, values: list[list[bytes]]) -> None:
    """The partitions must hold exactly these values."""
    found: list[list[bytes]] = [[] for _ in values]
    scan(cluster, topic, [0] * len(values), lambda it: found[it.partition()].append(it.value()))
    same([len(it) for it in found], [len(it) for it in values], f"the numbers of records in {topic}")
    same(found, values, f"the records of {topic}")


def read_table(cluster: SoakCluster) -> list[Table]:
    tables = [Table(partition) for partition in range(PARTITIONS)]
    starts = [OFFSET_BEGINNING] * PARTITIONS
    scan(cluster, TABLE, starts, lambda it: tables[it.partition()].add(it.key().decode(), it.value(), it.offset()))
    return tables


class Audits:
    def __init__(self, cluster: SoakCluster, load: Workload, seed: int) -> None:
        self.cluster, self.load, self.work, self.random = cluster, load, cluster.tasks.work, random.Random(seed)

    def audit(self) -> None:
        for topic in TIERED:
            self.reread(topic)
        self.search(self.random.choice(TIERED))
        self.check_table()
        self.search_table()
        denial = raises(CommandFailed, self.cluster.client, "produce", FORBIDDEN, user="app", stdin="record\n")
        assert "authoriz" in str(denial).lower(), denial
        self.work["denied writes"] += 1

    def _records(self, *command: str) -> list[tuple[int, int, str, bytes]]:
        """The partition, offset, key and value of each record that a command prints."""
        output = self.cluster.client(*command, "--isolation=read_committed", r"--format=%p %o %k %s\n", user="app")
        rows = (line.split(" ", 3) for line in output.splitlines())
        return [(int(partition), int(offset), key, value.encode()) for partition, offset, key, value in rows]

    def reread(self, topic: str) -> None:
        partitions = self.cluster.describe(topic)["partitions"]
        local = [(it.get("tiered_storage") or {}).get("local_start_offset") or 0 for it in partitions]
        expired = f"expired offsets of {topic}"
        self.work[expired] = max(self.work[expired], sum(it["log_start_offset"] or 0 for it in partitions))

        def visit(message: Any) -> None:
            found.add_message(message)
            self.work[f"archived records of {topic}"] += message.offset() < local[message.partition()]

        with self.load.history() as (tick, timestamp):
            found, end = Sequences(f"the history of {topic}", KEYS, self.load.size, tick), self.load.finished()
            first = "consume", topic, f"--from=@{timestamp}", "--count=1"
            scan(self.cluster, topic, [self._records(*first, f"-p{n}")[0][1] for n in range(PARTITIONS)], visit)
        found.require(end)

    def search(self, topic: str) -> None:
        key = self.random.choice(KEYS)
        condition = self.random.choice([f"--key={key}", f"--contains= {key} ", rf"--regex=^\d+ {key} "])
        with self.load.history() as (tick, timestamp):
            found, end = Sequences(f"search {topic} {condition}", [key], self.load.size, tick), self.load.finished()
            for _, offset, key, value in self._records("search", topic, condition, "--remote", f"--since={timestamp}"):
                found.add(key, value, offset)
                self.work["search matches"] += 1
        found.require(end)

    def search_table(self) -> None:
        """The key index must follow every rewrite of the oldest segment."""
        key = self.random.randrange(PERMANENT_KEYS)
        found = sorted(record[:2] for record in self._records("search", TABLE, f"--key={key}"))
        same(found, [(partition, key * STEPS) for partition in range(PARTITIONS)], f"the places of key {key}")

    def check_table(self) -> None:
        ticks, began = self.load.writer.acknowledged, time.monotonic()
        tables = read_table(self.cluster)
        # A slower read may miss tombstones.
        if time.monotonic() - began < TOMBSTONE_S:
            for table in tables:
                table.require(ticks)
            self.work["records removed by compaction"] = sum(table.end - table.records for table in tables)
