"""Exactly-once processing under faults. The script `exactly-once` runs it.

The input has the values 1, 2, 3 and so on for each key. Two librdkafka workers copy it with each group protocol, and
two Streams workers with each of theirs emit a running count. So a read_committed consumer must find exactly the input's
sequences in every output. The share group of queue_load.py runs through the same faults.
"""

import argparse
import collections
import contextlib
import itertools
import json
import random
import shutil
import signal
import subprocess
import sys
import tempfile
import time
import traceback
from collections.abc import Callable, Sequence
from pathlib import Path

from confluent_kafka import OFFSET_BEGINNING, Producer
from group_protocol import configure
from harness import BROKER_SETTINGS, HERE, ROOT, Case, same
from members import LIBRARIES, program
from queue_load import Queue
from rig.brokers import BINARY, Broker, Cluster, Process, set_flags
from rig.records import Sequences, consumer_of, record
from rig.waits import PATIENCE_S
from secured import Login

PARTITIONS = 3
KEYS = [f"k{n}" for n in range(12)]
TICK_S = 0.05
JAVA_LOG = {"log4j2.configurationFile": f"{ROOT}/tools/peers/kafka/log4j2.properties"}
PROTOCOLS = "classic", "consumer"
STREAMS_PROTOCOLS = "classic", "streams"
SETTINGS = {
    **BROKER_SETTINGS,
    "default.replication.factor": 3,
    "min.insync.replicas": 2,
    "group.min.session.timeout.ms": 1000,
    "log.cleaner.backoff.ms": 500,
    "offsets.topic.num.partitions": 6,
    "transaction.state.log.num.partitions": 6,
}


def start_brokers(stack: contextlib.ExitStack, directory: Path) -> tuple[str, list[Broker]]:
    cluster = Cluster(stack, directory)
    cluster.start("--shards=2", *set_flags(SETTINGS))
    return cluster.bootstrap, list(cluster.brokers.values())


class Records:
    """Writes the input and checks the outputs."""

    def __init__(self, t: Case) -> None:
        self.input = t.topic("input", PARTITIONS)
        self.copies = {protocol: t.topic(protocol, PARTITIONS) for protocol in PROTOCOLS}
        self.counts = {protocol: t.topic(f"counted-{protocol}", PARTITIONS) for protocol in STREAMS_PROTOCOLS}
        self.outputs = [*self.copies.values(), *self.counts.values()]
        common = {"bootstrap.servers": t.bootstrap, "log_level": 0, "reconnect.backoff.max.ms": 500}
        self.producer = Producer({**common, "enable.idempotence": True})
        starts = {(topic, n): OFFSET_BEGINNING for topic in self.outputs for n in range(PARTITIONS)}
        self.consumer, self.written = consumer_of(common, starts), 0
        self.read = {topic: Sequences(topic, KEYS, size=0, first=1, is_exact=True) for topic in self.outputs}

    def write(self) -> None:
        self.written += 1
        for key in KEYS:
            value = record(key, self.written, size=0)
            self.producer.produce(self.input, value, key, on_delivery=lambda error, _: same(error, None))

    def check(self) -> None:
        self.producer.poll(0)
        for message in self.consumer.consume(10_000, TICK_S):
            same(message.error(), None, "the consumer's error")
            found = self.read[message.topic()]
            found.add_message(message)
            assert max(found.next.values()) <= self.written + 1, f"more results than inputs in {found.name}"

    def missing(self) -> dict[str, int]:
        return {topic: sum(self.written + 1 - n for n in it.next.values()) for topic, it in self.read.items()}


class Run:
    def __init__(self, stack: contextlib.ExitStack, directory: Path, options: argparse.Namespace) -> None:
        bootstrap, session = options.bootstrap, str(options.session_ms)
        # Longer than the session, so that a paused worker returns as a zombie.
        self.pause_s = options.session_ms / 1000 + 1
        bootstrap, self.brokers = (bootstrap, []) if bootstrap else start_brokers(stack, directory)
        t = Case(bootstrap, "ringlog", directory.name)
        self.records, self.random = Records(t), random.Random(options.seed)
        source, copies, counts = self.records.input, self.records.copies, self.records.counts
        self.bootstrap = bootstrap
        self.queue = Queue(t.name("queue"), Login("anonymous", bootstrap, ca=""), directory, options.session_ms)
        with t.connect() as c:
            configure(c, copies["consumer"], {"consumer.session.timeout.ms": session})
            configure(c, counts["streams"], {"streams.session.timeout.ms": session, "streams.num.standby.replicas": 1})
        self.workers: dict[str, list[Process]] = collections.defaultdict(list)
        for library in LIBRARIES:
            command, join = program(library, self.queue.login, directory), self.queue.join_command(library)
            self.workers["share"].append(Process(stack, self.queue.events.path, command, f"share-{library}", join))
        client = json.dumps({"bootstrap.servers": bootstrap})
        for n in range(2):
            for protocol, copy in copies.items():
                command = [sys.executable, f"{HERE}/copy_worker.py", client, source, copy, t.name("txn"), session]
                self.workers[protocol].append(Process(stack, directory / f"{protocol}{n}.log", [*command, protocol]))
            for protocol, counted in counts.items():
                kind, state = f"counter-{protocol}", tempfile.mkdtemp(dir=directory)
                properties = {"directory": state, "protocol": protocol, "session": session, **JAVA_LOG}
                command = t.java("Counter.run", input=source, output=counted, **properties)
                self.workers[kind].append(Process(stack, directory / f"{kind}{n}.log", command))

    def has_standbys(self) -> bool:
        """Whether each stateful task of the streams group has its standby."""
        command = [BINARY, "group", "describe", self.records.counts["streams"], "--json", "--bootstrap", self.bootstrap]
        [group] = json.loads(subprocess.check_output(command, timeout=PATIENCE_S))["groups"]
        return sum(len(member["standby_tasks"]) for member in group["members"]) == PARTITIONS

    def write(self) -> None:
        self.records.write()
        self.queue.write()

    def missing(self) -> dict[str, int]:
        return {**self.records.missing(), "queue": self.queue.missing()}

    def supervise_until(self, is_done: Callable[[], bool], writes: bool) -> None:
        deadline = time.monotonic() + PATIENCE_S
        while not is_done():
            assert time.monotonic() < deadline, f"timed out with results missing: {self.missing()}"
            same([broker.name for broker in self.brokers if broker.has_failed()], [], "brokers that have exited")
            for worker in filter(Process.has_failed, itertools.chain(*self.workers.values())):
                worker.start()
            if writes:
                self.write()
            self.records.check()
            self.queue.check()

    def hangs(self) -> int:
        """How often a copier has ended itself because send_offsets_to_transaction overran its timeout."""
        return sum(copier.log.text().count("Timeout (0:") for kind in PROTOCOLS for copier in self.workers[kind])

    def load(self, seconds: float) -> None:
        end = time.monotonic() + seconds
        self.supervise_until(lambda: time.monotonic() >= end, writes=True)

    def catch_up(self) -> None:
        """The second time shows duplicates of the first time's last results."""
        for _ in range(2):
            self.write()
            self.supervise_until(lambda: not any(self.missing().values()), writes=False)

    def kill(self, victims: Sequence[Process]) -> None:
        for victim in victims:
            victim.kill()
        self.load(self.random.uniform(0, 1))
        for victim in victims:
            victim.start()
        self.supervise_until(lambda: all(broker.is_ready() for broker in self.brokers), writes=True)

    def pause(self, victims: Sequence[Process]) -> None:
        for victim in victims:
            victim.child.send_signal(signal.SIGSTOP)
        self.load(self.pause_s)
        for victim in victims:
            victim.child.send_signal(signal.SIGCONT)

    def round(self) -> str:
        """Each fault hits a broker and a worker of each kind while results flow. Returns what was done."""
        history = []
        for fault in self.random.sample([self.kill, self.pause], 2):
            kinds: list[Sequence[Process]] = [self.brokers, *self.workers.values()]
            victims = [self.random.choice(kind) for kind in kinds if kind]
            history.append(" ".join([fault.__name__, *(victim.name for victim in victims)]))
            self.load(self.random.uniform(0.5, 1.5))
            fault(victims)
            self.load(0.5)
            self.catch_up()
        return ", ".join(history)


def main() -> int:
    parser = argparse.ArgumentParser(prog="tests/clients/exactly-once")
    parser.add_argument("--rounds", type=int, default=1)
    parser.add_argument("--seed", type=int, default=random.randrange(1 << 32), help="chooses the faults")
    parser.add_argument("--bootstrap", help="use these brokers, which must allow --session-ms; only workers fail")
    parser.add_argument("--session-ms", type=int, default=3000, help="of the workers; raise it on a busy machine")
    options = parser.parse_args()
    directory, passed = Path(tempfile.mkdtemp(prefix="exactly-once-")), 0
    try:
        with contextlib.ExitStack() as stack:
            run = Run(stack, directory, options)
            run.catch_up()
            run.supervise_until(run.has_standbys, writes=False)
            while passed < options.rounds:
                began, faults = time.monotonic(), run.round()
                passed += 1
                results = run.records.written * len(KEYS) * len(run.records.outputs)
                queued = f"{len(run.queue.events.accepted)} accepted records, {len(run.queue.dead)} dead letters"
                so_far = f"{results} exact results, {queued} and {run.hangs()} librdkafka hangs so far"
                print(f"ok round{passed} {time.monotonic() - began:.1f} s: {faults}; {so_far}")
    except Exception as error:
        traceback.print_exc()
        print(f"FAIL round{passed + 1} {error} (--seed {options.seed}; logs and data are in {directory})")
        print(f"{passed} passed, 1 failed")
        return 1
    shutil.rmtree(directory)
    print(f"{passed} passed, 0 failed")
    return 0


if __name__ == "__main__":
    sys.exit(main())
