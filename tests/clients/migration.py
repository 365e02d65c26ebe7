"""A migration from real Kafka under faults. The script `migration` runs it.

librdkafka reads both clusters, so the result does not depend on `ringlog migrate verify`. A Streams application counts
the values 1, 2, 3 and so on of each key, first on Kafka and then on Ringlog, so its output must equal its input.
"""

import argparse
import contextlib
import json
import shutil
import subprocess
import sys
import tempfile
import time
import traceback
from pathlib import Path
from typing import Any

from confluent_kafka import OFFSET_BEGINNING, Consumer, Producer, TopicPartition
from confluent_kafka.admin import AdminClient
from exactly_once import JAVA_LOG, KEYS, STREAMS_PROTOCOLS, start_brokers
from harness import JAVA_FLAGS, ROOT, Case, eventually, same
from installed import kafka_libs
from ports import reserve
from rig.brokers import BINARY, Process
from rig.records import Sequences, scan
from rig.waits import PATIENCE_S

CODECS = "none", "gzip", "snappy", "lz4", "zstd"
PAGE = Path(ROOT, "docs/operating/migrating.md").read_text().splitlines()
KAFKA_SETTINGS = """
process.roles=broker,controller
node.id=1
controller.quorum.voters=1@{controller}
controller.listener.names=CONTROLLER
listeners=PLAINTEXT://{address},CONTROLLER://{controller}
log.dirs={directory}/kafka
broker.heartbeat.interval.ms=300
broker.session.timeout.ms={session}
group.initial.rebalance.delay.ms=0
group.min.session.timeout.ms=1000
group.streams.heartbeat.interval.ms=200
group.streams.initial.rebalance.delay.ms=0
group.streams.min.heartbeat.interval.ms=200
group.streams.min.session.timeout.ms=1000
log.cleaner.backoff.ms=200
log.cleaner.dedupe.buffer.size=4000000
# After a kill, Kafka serves deleted records again unless it has stored the log start.
log.flush.start.offset.checkpoint.interval.ms=100
log.initial.task.delay.ms=0
log.retention.hours=9000
offsets.topic.num.partitions=1
offsets.topic.replication.factor=1
transaction.abort.timed.out.transaction.cleanup.interval.ms=500
transaction.state.log.min.isr=1
transaction.state.log.num.partitions=1
transaction.state.log.replication.factor=1
"""
AUTHORIZER = """
authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer
super.users=User:ANONYMOUS
"""
DECLARED = """
settings: {log.retention.ms: 86400000}
topics:
  - {name: orders, partitions: 2, settings: {cleanup.policy: "compact, delete", min.cleanable.dirty.ratio: 0.10}}
acls:
  - {principal: "User:a", resource: topic, name: ord, pattern: prefixed, operations: [read, write]}
  - {principal: "User:b", resource: cluster, operations: [alter], permission: deny}
quotas:
  - {default_user: true, client_id: c, producer_byte_rate: 1MB}
"""


def start_kafka(stack: contextlib.ExitStack, directory: Path, session: int, more: str = "") -> tuple[str, Process]:
    port, config = reserve((0, 1)), directory / "kafka.properties"
    addresses = {"address": f"127.0.0.1:{port}", "controller": f"127.0.0.1:{port + 1}"}
    config.write_text(KAFKA_SETTINGS.format(directory=directory, session=session, **addresses) + more)
    java = ["java", *JAVA_FLAGS.split(), "-Xmx512M", "-cp", f"{kafka_libs()}/*"]
    java += [f"-D{name}={value}" for name, value in JAVA_LOG.items()]
    run([*java, "kafka.tools.StorageTool", "format", "-t", "bWlncmF0aW9uLXNvdXJjZQ", "-c", str(config)])
    return addresses["address"], Process(stack, directory / "kafka.log", [*java, "kafka.Kafka", str(config)])


def run(command: list[str], code: int = 0) -> str:
    done = subprocess.run(command, capture_output=True, text=True, timeout=PATIENCE_S)
    same(done.returncode, code, f"the exit code of {command[1:]}, which printed {done.stdout}{done.stderr}")
    return done.stderr if code else done.stdout


def ringlog(bootstrap: str, line: str) -> str:
    return run([BINARY, *line.split(), "--bootstrap", bootstrap])


def documented(text: str, kafka: str, destination: str) -> list[str]:
    """The first command of the page that contains `text`."""
    line = next(line for line in PAGE if line.startswith("ringlog migrate") and text in line)
    return [BINARY, *line.replace("kafka-1:9092", kafka).replace("ringlog-1:9092", destination).split()[1:]]


def settings(bootstrap: str, more: dict[str, Any]) -> dict[str, Any]:
    return {"bootstrap.servers": bootstrap, "log_level": 0, "reconnect.backoff.max.ms": 200, **more}


def read(bootstrap: str, topics: list[str], isolation: str = "read_committed") -> list[tuple[Any, ...]]:
    """Topic, partition, offset, key, value, timestamp and headers of every record."""
    client, records = settings(bootstrap, {"isolation.level": isolation}), []
    known = AdminClient(settings(bootstrap, {})).list_topics(timeout=PATIENCE_S).topics

    def visit(m: Any) -> None:
        records.append((m.topic(), m.partition(), m.offset(), m.key(), m.value(), m.timestamp(), m.headers()))

    scan(client, {(topic, n): OFFSET_BEGINNING for topic in topics for n in known[topic].partitions}, visit)
    return sorted(records)


def table(records: list[tuple[Any, ...]]) -> set[tuple[Any, ...]]:
    """The records that compaction never removes."""
    latest = {(record[0], record[3]): record for record in records}
    return {record for record in latest.values() if record[4] is not None}


class Migration:
    """Each public method is a step of the test."""

    def __init__(self, stack: contextlib.ExitStack, directory: Path, session: int, protocol: str) -> None:
        self.protocol = protocol
        self.stack, self.directory, self.session, self.written = stack, directory, session, 0
        self.kafka, self.kafka_process = start_kafka(stack, directory, session)
        self.ringlog, self.brokers = start_brokers(stack, directory)
        eventually(lambda: ringlog(self.kafka, "topic create input --partitions 2"), "Kafka is ready", 100, 0.3)
        for topic in "codecs --partitions 3", "transactions", "trimmed", "emptied", "counted --partitions 2":
            ringlog(self.kafka, f"topic create {topic}")
        ringlog(self.kafka, "topic create stamped --config message.timestamp.type=LogAppendTime")
        compact = "--config cleanup.policy=compact --config segment.ms=1 --config min.cleanable.dirty.ratio=0"
        ringlog(self.kafka, f"topic create compacted {compact}")
        ringlog(self.kafka, f"group config set counted streams.session.timeout.ms={session}")
        self.streams = self._start_streams(self.kafka)
        self._connect(self.kafka)

    def _connect(self, bootstrap: str) -> None:
        self.producers = [
            Producer(settings(bootstrap, {"compression.type": codec, "enable.idempotence": True})) for codec in CODECS
        ]
        self.transactional = Producer(settings(bootstrap, {"transactional.id": "writer", "compression.type": "lz4"}))
        self.transactional.init_transactions(PATIENCE_S)
        # Otherwise librdkafka looks for each new topic only once per second.
        for producer in *self.producers, self.transactional:
            producer.list_topics(timeout=PATIENCE_S)

    def _start_streams(self, bootstrap: str) -> Process:
        state = tempfile.mkdtemp(dir=self.directory)
        options = {"input": "input", "output": "counted", "directory": state, "session": self.session, **JAVA_LOG}
        command = Case(bootstrap, "", "streams").java("Counter.run", protocol=self.protocol, **options)
        return Process(self.stack, self.directory / "streams.log", command)

    def _command(self, text: str) -> list[str]:
        return documented(text, self.kafka, self.ringlog)

    def _write(self) -> None:
        self.written += 1
        value = str(self.written)
        for key in KEYS:
            self.producers[0].produce("input", value, key)
            for topic in "trimmed", "stamped":
                self.producers[1].produce(topic, value * 99, key)
            for codec, producer in zip(CODECS, self.producers, strict=True):
                producer.produce("codecs", value * 5000, key, headers=[("codec", codec), ("empty", None)])
        same([producer.flush(PATIENCE_S) for producer in self.producers], [0] * len(CODECS), "unsent records")
        for end in self.transactional.abort_transaction, self.transactional.commit_transaction:
            self.transactional.begin_transaction()
            self.transactional.produce("transactions", end.__name__, value)
            for key, content in ("same", value), (value, value), (str(self.written // 2), None):
                self.transactional.produce("compacted", content, key)
            self.transactional.flush(PATIENCE_S)
            end(PATIENCE_S)

    def _await_counts(self, bootstrap: str) -> None:
        def complete() -> list[tuple[Any, ...]]:
            if self.streams.has_failed():
                self.streams.start()
            records = read(bootstrap, ["counted"])
            return records if len(records) >= self.written * len(KEYS) else []

        counts = Sequences("counted", KEYS, size=0, first=1, is_exact=True)
        for _, _, offset, key, value, *_ in eventually(complete, "Streams has counted every record", 100, 0.2):
            counts.add(key.decode(), value, offset)
        same(counts.next, dict.fromkeys(KEYS, self.written + 1), "the next counts")

    def _await_no_lag(self) -> None:
        def has_caught_up() -> bool:
            if self.mirror.has_failed():
                raise RuntimeError(self.mirror.log.text())
            topics = json.loads(run([*self._command("status"), "--json"]))["topics"]
            return all(topic["state"] == "mirroring" and topic["lag"] == 0 for topic in topics)

        eventually(has_caught_up, "the mirror has caught up", 60, 0.2)

    def history(self) -> None:
        """The mirror starts from logs that Kafka has compacted, emptied, and trimmed inside a batch."""

        def is_compacted() -> bool:
            self._write()
            return self.written > 4 and len(read(self.kafka, ["compacted"], "read_uncommitted")) < 3 * self.written

        self.producers[0].produce("emptied", "gone")
        eventually(is_compacted, "Kafka has compacted", 60)
        admin = AdminClient(settings(self.kafka, {}))
        for done in admin.delete_records([TopicPartition("trimmed", 0, 17), TopicPartition("emptied", 0, 1)]).values():
            done.result()
        ringlog(self.kafka, "group reset billing --topic trimmed --to 20")
        ringlog(self.kafka, "group config set billing consumer.session.timeout.ms=50000")
        self._await_counts(self.kafka)
        self.mirror = Process(self.stack, self.directory / "migrate.log", self._command("migrate --from"))
        self._await_no_lag()
        # These fail over when a broker is killed. The others go offline.
        ringlog(self.ringlog, "topic alter codecs compacted transactions trimmed --replication-factor 3")
        run([*self._command("cutover"), "--wait", "0"], code=1)

    def kills(self) -> None:
        for victim in self.mirror, self.brokers[self.kafka_process.starts % 3], self.mirror, self.kafka_process:
            self._write()
            if victim is self.kafka_process:
                # A lone Kafka 4.4.0 that is killed just after a commit can omit its markers, and abort it later.
                self._await_counts(self.kafka)
                eventually(lambda: "prepare" not in ringlog(self.kafka, "transaction list").lower(), "markers", 60)
            victim.kill()
            victim.start()
            self._write()
        self._await_counts(self.kafka)
        self._await_no_lag()
        run(self._command("verify"))

    def cutover(self) -> None:
        """Streams leaves input unprocessed, so only the right offsets and changelog give exact counts later."""
        self.streams.kill()
        self._write()
        run(self._command("cutover"))
        same(self.mirror.child.wait(PATIENCE_S), 0, "the exit code of the mirror")

    def same_records(self) -> None:
        topics = ["codecs", "counted", "emptied", "input", "stamped", "transactions", "trimmed"]
        for isolation in "read_committed", "read_uncommitted":
            copies, originals = (read(cluster, topics, isolation) for cluster in (self.ringlog, self.kafka))
            for copy, original in zip(copies, originals, strict=True):
                same(copy, original, isolation)
        same(table(read(self.ringlog, ["compacted"])), table(read(self.kafka, ["compacted"])), "the compacted topic")
        consumer = Consumer(settings(self.ringlog, {"group.id": "billing"}))
        same(consumer.committed([TopicPartition("trimmed", 0)], PATIENCE_S)[0].offset, 20, "the group's offset")
        same(consumer.get_watermark_offsets(TopicPartition("emptied", 0), PATIENCE_S), (1, 1), "the emptied log")
        consumer.close()
        assert str(9000 * 3_600_000) in ringlog(self.ringlog, "topic describe input --json"), "inherited retention"
        assert "50000" in ringlog(self.ringlog, "group config get billing"), "the group's setting"
        assert str(self.session) in ringlog(self.ringlog, "group config get counted streams.session.timeout.ms")
        run(self._command("verify"))

    def clients_continue(self) -> None:
        self.kafka_process.kill()
        self.streams = self._start_streams(self.ringlog)
        self._connect(self.ringlog)
        for _ in range(2):
            self._write()
            self._await_counts(self.ringlog)
        same([record[4] for record in read(self.ringlog, ["transactions"])], [b"commit_transaction"] * self.written)
        same([broker.name for broker in self.brokers if broker.has_failed()], [], "brokers that have exited")

    def declared_resources(self) -> None:
        apply_to_kafka(self.stack, self.directory / "declared")


def apply_to_kafka(stack: contextlib.ExitStack, directory: Path) -> None:
    """`ringlog apply` and `ringlog export` work against a Kafka with an authorizer."""
    directory.mkdir()
    kafka, _ = start_kafka(stack, directory, 3000, AUTHORIZER)
    eventually(lambda: ringlog(kafka, "topic create old"), "Kafka is ready", 100, 0.3)
    file = directory / "cluster.yaml"
    file.write_text(DECLARED)
    ringlog(kafka, f"apply --yes {file}")
    same(ringlog(kafka, f"apply --check {file}"), "no changes\n", "the second plan")
    exported = ringlog(kafka, "export")
    for text in "log.retention.ms: 86400000", "name: old", "dirty.ratio", "principal: User:b", "default_user: true":
        assert text in exported, exported
    file.write_text(exported)
    everything = "--prune topics,topic-settings,acls,quotas,settings --all-names"
    same(ringlog(kafka, f"apply --check {everything} {file}"), "no changes\n", "the plan of an export")

    for text in "topics: [{name: new}, {name: bad, settings: {a: b}}]", "roles: [{name: r, members: []}]":
        file.write_text(text)
        assert "cluster.yaml:1: " in run([BINARY, "apply", "--yes", str(file), "-b", kafka], 1)
    same(ringlog(kafka, "export"), exported, "the cluster after refused files")

    file.write_text("topics: [{name: orders, partitions: 3}]\nacls: []\nquotas: []\n")
    ringlog(kafka, f"apply --yes --prune topics,topic-settings,acls,quotas --all-names {file}")
    left = {"topics": [{"name": "orders", "partitions": 3, "replication_factor": 1}], "acls": [], "quotas": []}
    same(json.loads(ringlog(kafka, "export --json --only topics,acls,quotas")), left, "the cluster after pruning")


def main() -> int:
    parser = argparse.ArgumentParser(prog="tests/clients/migration")
    parser.add_argument("--rounds", type=int, default=1)
    parser.add_argument("--session-ms", type=int, default=3000, help="of Streams and Kafka; raise it on a busy machine")
    parser.add_argument("--protocol", choices=STREAMS_PROTOCOLS, default="streams", help="of the Streams application")
    options = parser.parse_args()
    directory, passed, name = Path(tempfile.mkdtemp(prefix="migration-")), 0, "start"
    try:
        with contextlib.ExitStack() as stack:
            began, it = time.monotonic(), Migration(stack, directory, options.session_ms, options.protocol)
            last = it.cutover, it.same_records, it.clients_continue, it.declared_resources
            for step in it.history, *[it.kills] * options.rounds, *last:
                name = step.__name__
                step()
                passed += 1
                print(f"ok {name} after {time.monotonic() - began:.1f} s")
    except Exception as error:
        traceback.print_exc()
        print(f"FAIL {name} {error} (logs and data are in {directory})")
        print(f"{passed} passed, 1 failed")
        return 1
    shutil.rmtree(directory)
    print(f"{passed} passed, 0 failed")
    return 0


if __name__ == "__main__":
    sys.exit(main())
