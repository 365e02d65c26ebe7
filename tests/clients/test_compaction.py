"""Every client reads a compacted log to its end. compacted.py describes the log. The tests need a single broker."""

import asyncio
import os
import subprocess
import tempfile

import compacted
import test_kafka_python
import test_librdkafka
from aiokafka import AIOKafkaConsumer, TopicPartition
from compacted import PARTITIONS, line
from confluent_kafka import KafkaError
from harness import CACHE, HERE, eventually, same, test
from installed import need
from protocol import produced
from rig.brokers import BINARY

# Limits per partition and fetch: all batches in one response, and one batch in each.
FETCH_BYTES = (1 << 20, 100)
FORMAT = r"%p %o %T %k %s %h\n"


def check(lines, want):
    """The order counts only within a partition."""
    same(sorted(lines, key=lambda text: text.split()[0]), want, "records")


def lines_of(polled):
    records = [record for records in polled.values() for record in records]
    return [line(r.partition, r.offset, r.timestamp, r.key, r.value, r.headers[0][1]) for r in records]


@test(timeout_s=90)
def streams_restores_its_state(t):
    """Kafka Streams rebuilds a store from a changelog that has only the last value of each key that is not deleted."""
    with t.connect() as c, tempfile.TemporaryDirectory() as directory:
        compacted.hasten_cleaner(c)
        t.run(*t.java("Restore.run", directory=directory, against=t.against), timeout_s=85)


@test(timeout_s=60)
def java(t):
    """The remaining records are unchanged, and the position reaches the end offset."""
    log = compacted.shared(t)
    for size in FETCH_BYTES:
        printed = t.run(*t.java("Compacted.print", topic=log.topic, partitions=PARTITIONS, bytes=size)).lines()
        check([text for text in printed if " n=" in text], log.lines)


@test(timeout_s=60)
def librdkafka(t):
    """The same, with the end of each partition reported at its end offset."""
    log = compacted.shared(t)
    for size in FETCH_BYTES:
        settings = {"enable_partition_eof": True, "check_crcs": True, "fetch_wait_max_ms": 50}
        c = test_librdkafka.assigned(t, log.topic, partitions=PARTITIONS, max_partition_fetch_bytes=size, **settings)
        lines, ends = [], {}
        while len(ends) < PARTITIONS:
            m = c.poll()
            if m.error():
                same(m.error().code(), KafkaError._PARTITION_EOF)
                ends[m.partition()] = m.offset()
            else:
                lines.append(line(m.partition(), m.offset(), m.timestamp()[1], m.key(), m.value(), m.headers()[0][1]))
        check(lines, log.lines)
        same(ends, dict(enumerate(log.ends)), "end offsets")


@test(timeout_s=60)
def kcat(t):
    """kcat -e prints the remaining records and exits."""
    log = compacted.shared(t)
    for size in FETCH_BYTES:
        settings = ("-X", f"max.partition.fetch.bytes={size}", "-X", "fetch.wait.max.ms=50")
        check(t.run("kcat", "-b", t.bootstrap, "-Ceq", "-t", log.topic, "-f", FORMAT, *settings).lines(), log.lines)


@test(timeout_s=60)
def ringlog_consume(t):
    """`ringlog consume --exit-at-end` prints the remaining records and exits."""
    log = compacted.shared(t)
    check(t.run(BINARY, "consume", log.topic, "--bootstrap", t.bootstrap, "-e", "-f", FORMAT).lines(), log.lines)


@test(timeout_s=60)
def kafka_python(t):
    """The remaining records are unchanged, and the position reaches the end offset."""
    log = compacted.shared(t)
    for size in FETCH_BYTES:
        c = test_kafka_python.assigned(t, log.topic, PARTITIONS, max_partition_fetch_bytes=size, fetch_max_wait_ms=50)
        lines = []

        def is_at_end(c=c, lines=lines):
            lines += lines_of(c.poll(timeout_ms=100))
            same([c.position(partition) for partition in sorted(c.assignment())], log.ends, "positions")
            return True

        eventually(is_at_end, "the consumer is at the end", every_s=0)
        check(lines, log.lines)


@test(timeout_s=60)
def aiokafka(t):
    """The remaining records are unchanged, and the position reaches the end offset."""
    log = compacted.shared(t)

    async def read(size):
        settings = {"auto_offset_reset": "earliest", "max_partition_fetch_bytes": size, "fetch_max_wait_ms": 50}
        lines, partitions = [], [TopicPartition(log.topic, n) for n in range(PARTITIONS)]
        async with AIOKafkaConsumer(bootstrap_servers=t.bootstrap, **settings) as c:
            c.assign(partitions)
            while [await c.position(partition) for partition in partitions] != log.ends:
                lines += lines_of(await c.getmany(timeout_ms=100))
        return lines

    for size in FETCH_BYTES:
        check(asyncio.run(read(size)), log.lines)


def follow(t, *command, sizes=FETCH_BYTES):
    """For clients that do not show their position: they must receive what is appended after the emptied end of a log.

    The command prints the records of some topics until it is killed.
    """
    need(command[0])
    logs = _, own = compacted.shared(t), compacted.prepare(t, t.name(), 2)
    topics, env = ",".join(log.topic for log in logs), {**os.environ, "NODE_PATH": f"{CACHE}/node/node_modules"}
    clients = [
        subprocess.Popen([*command, topics, str(size)], stdout=subprocess.PIPE, text=True, env=env) for size in sizes
    ]

    def expect(want):
        for client in clients:
            got = {topic: [] for topic in want}
            while sum(map(len, got.values())) < sum(map(len, want.values())):
                printed = next(client.stdout).strip()
                print(printed)
                topic, _, text = printed.partition(" ")
                if " n=" in text:
                    got[topic].append(text)
            for topic, lines in want.items():
                check(got[topic], lines)

    expect({log.topic: log.lines for log in logs})
    late = [compacted.late_record(*at) for at in enumerate(own.ends)]
    with t.connect() as c:
        same([produced(c, own.topic, batch, partition=n).BaseOffset for n, (batch, _) in enumerate(late)], own.ends)
    expect({own.topic: [text for _, text in late]})


@test(timeout_s=60)
def kafkajs(t):
    """The remaining records are unchanged, and the next appended record arrives."""
    # kafkajs does not advance past a response that has only an empty batch. Kafka sends those at the small limit.
    sizes = FETCH_BYTES[:1] if t.against == "kafka" else FETCH_BYTES
    follow(t, "node", f"{HERE}/kafkajs/follow.js", t.bootstrap, t.name(), sizes=sizes)


@test(timeout_s=60)
def franz_go(t):
    """The remaining records are unchanged, and the next appended record arrives."""
    follow(t, f"{CACHE}/goclients", t.bootstrap, t.name(), "franzFollow")


@test(timeout_s=60)
def sarama(t):
    """The remaining records are unchanged, and the next appended record arrives."""
    follow(t, f"{CACHE}/goclients", t.bootstrap, t.name(), "saramaFollow")


@test(timeout_s=60)
def kafka_go(t):
    """The remaining records are unchanged, and the next appended record arrives."""
    # On Kafka, it does not get past a lone compressed batch whose last records are removed.
    sizes = FETCH_BYTES[:1] if t.against == "kafka" else FETCH_BYTES
    follow(t, f"{CACHE}/goclients", t.bootstrap, t.name(), "kafkaGoFollow", sizes=sizes)
