"""Takes backups during the faults, and restores the last one into a new cluster."""

import contextlib
from typing import Any

import members
from audits import read_table, scan
from cluster import SoakCluster
from confluent_kafka import OFFSET_BEGINNING
from harness import same
from ledger import KEYS, PARTITIONS, keys_of
from queue_load import ACTIONS
from rig.records import Sequences
from schemas import VERSIONS, Instance, Schemas
from workload import COPIES, EVENTS, HISTORY, JOBS, SCHEMAS, TABLE, TICKS_PER_JOB, TIERED, Workload, group_offsets

TOPICS = [f"--topic={name}" for name in (*TIERED, TABLE, JOBS, members.DEAD_LETTERS + JOBS, SCHEMAS)]


class Backups:
    def __init__(self, cluster: SoakCluster, load: Workload, schemas: Schemas) -> None:
        self.cluster, self.load, self.schemas = cluster, load, schemas
        self.directory = cluster.directory / "data/backup"
        self.url = f"file://{self.directory}"
        # The last point must hold the ticks from `first` to each client's progress before the backup.
        self.first, self.progress = 0, load.progress()
        self.share_offsets: list[int] = []
        self.schema_ids: dict[int, int] = {}

    def back_up(self) -> None:
        self.progress, self.share_offsets = self.load.progress(), group_offsets(self.cluster, JOBS)
        ids = self.schemas.ids.copy()
        point = self.cluster.json("backup", "create", self.url, "--keep=1min", *TOPICS)
        assert point["atomic"] and not point["stale_partitions"], f"an incomplete restore point: {point}"
        self.schema_ids = {number: ids[number] for number in ids if number in self.schemas.ids}
        self.first = max(0, self.load.writer.ticks - HISTORY)
        self.cluster.tasks.work["backups"] += 1

    def restore(self) -> None:
        old = self.cluster
        old.run("backup", "verify", self.url, "--deep")
        with contextlib.ExitStack() as stack:
            new = SoakCluster(stack, old.tasks, old.binary, old.directory / "restored", voters=1, spares=0)
            new.form()
            new.client("restore", self.url, "--config=retention.bytes=-1")
            # These reads also need the restored user, role and ACLs.
            events = self._read(new, EVENTS)
            events.require(self.progress["producer"])
            for topic in COPIES:
                copy = self._read(new, topic)
                copied = [sum(copy.next[key] for key in keys_of(partition)) for partition in range(PARTITIONS)]
                same(group_offsets(new, topic), copied, f"the restored offsets of {topic}, against its output")
                same([key for key in copy.next if copy.next[key] > events.next[key]], [], "copies without their input")
            for table in read_table(new):
                table.require(self.progress["producer"])
            self._check_jobs(new)
            self._check_schemas(new)
            new.stop(*new.members)
            new.check()

    def _read(self, cluster: SoakCluster, topic: str) -> Sequences:
        found = Sequences(f"the restored {topic}", KEYS, self.load.size, self.first)
        scan(cluster, topic, [OFFSET_BEGINNING] * PARTITIONS, found.add_message)
        same(found.started, set(found.next), f"the keys of {found.name}")
        found.require(self.progress[topic])
        return found

    def _check_schemas(self, cluster: SoakCluster) -> None:
        with contextlib.ExitStack() as stack:
            registry = Instance(stack, cluster, "registry")
            registry.check(self.schema_ids)
            registry.register(max(self.schemas.ids) + VERSIONS, above=max(self.schema_ids.values()))

    def _check_jobs(self, cluster: SoakCluster) -> None:
        ends: dict[int, int] = {}

        def visit(message: Any) -> None:
            partition = message.partition()
            offset = ends.get(partition, message.offset())
            job = f"{ACTIONS[offset % len(ACTIONS)]}-{offset * members.PARTITIONS + partition}"
            same((message.offset(), message.value().decode()), (offset, job), "a restored job")
            ends[partition] = offset + 1

        scan(cluster, JOBS, [OFFSET_BEGINNING] * members.PARTITIONS, visit)
        for n, (before, after) in enumerate(zip(self.share_offsets, group_offsets(cluster, JOBS), strict=True)):
            assert ends[n] * TICKS_PER_JOB >= self.progress[JOBS], f"the restored {JOBS}-{n} ends at {ends[n]}"
            assert before <= after <= ends[n], f"the share group starts {JOBS}-{n} at {after}, not {before}..{ends[n]}"
