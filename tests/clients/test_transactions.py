"""One scenario of transactions for every client library. It also runs against a cluster.

A client is a function that carries out one command:

    init PRODUCER TRANSACTIONAL_ID TIMEOUT_MS
    begin PRODUCER, commit PRODUCER, abort PRODUCER
    send PRODUCER TOPIC VALUE                  returns when the record is acknowledged
    offset PRODUCER GROUP TOPIC OFFSET
    read ISOLATION TOPIC COUNT                 returns the first values, separated by spaces

Clients in other languages read the commands from standard input, and print `ok RESULT` or `error MESSAGE` for each.
"""

import asyncio
import contextlib
import os
import re
import socket
import subprocess
import threading

import aiokafka as aio
import confluent_kafka as ck
import test_aiokafka
import test_kafka_python
import test_kcat
import test_librdkafka
from harness import CACHE, HERE, raises, same, test
from installed import need
from kafka.structs import OffsetAndMetadata, TopicPartition
from ports import reserve
from rig.brokers import single_broker

SHORT_MS, LONG_MS = 4000, 60000


def scenario(t, client, has_offsets=True, nests_aborts=True):
    topic, other, name, group = t.topic(), t.topic(), t.name("txn"), t.name("g")

    def begin(producer, value, offset=None):
        client("begin", producer)
        client("send", producer, topic, value)
        if offset:
            client("send", producer, other, value)
        if offset and has_offsets:
            client("offset", producer, group, topic, offset)

    def cannot_commit(producer, pattern):
        pattern += "|fences the current one"  # Sarama's text for PRODUCER_FENCED
        error = raises(Exception, client, "commit", producer)
        assert re.search(pattern, repr(error), re.IGNORECASE), f"the commit of {producer} failed with {error!r}"

    client("init", "first", name, LONG_MS)
    begin("first", "committed", 5)
    client("commit", "first")
    client("init", "slow", t.name("txn"), SHORT_MS)
    if nests_aborts:
        begin("slow", "expired")
    begin("first", "aborted", 6)
    client("abort", "first")
    begin("first", "fenced", 7)
    client("init", "second", name, LONG_MS)
    cannot_commit("first", "fenced|epoch")
    if not nests_aborts:
        begin("slow", "expired")
    begin("second", "last")
    client("send", "second", other, "last")
    client("commit", "second")

    aborted = "expired aborted fenced" if nests_aborts else "aborted fenced expired"
    same(client("read", "read_uncommitted", topic, 5), f"committed {aborted} last")
    # The last record becomes visible when the slow transaction has timed out.
    same(client("read", "read_committed", topic, 2), "committed last")
    cannot_commit("slow", "fenced|epoch|invalid.?(txn)?.?state")
    same(librdkafka_client(t)("read", "read_committed", other, 2), "committed last", "the other topic")
    if has_offsets:
        [stable] = test_librdkafka.consumer(t, group_id=group).committed([ck.TopicPartition(topic, 0)], 20)
        same(stable.offset, 5, "the group's offset")


def external_client(*program):
    env = {**os.environ, "NODE_PATH": f"{CACHE}/node/node_modules", "KAFKAJS_NO_PARTITIONER_WARNING": "1"}
    need(program[0])
    process = subprocess.Popen(program, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True, env=env)

    def run(*command):
        print(*command, file=process.stdin, flush=True)
        for line in process.stdout:
            print(*command, "->", line, end="")
            status, _, result = line.strip().partition(" ")
            assert status != "error", result
            if status == "ok":
                return result
        raise AssertionError("the client has exited")

    return run


def librdkafka_client(t):
    producers = {}

    def run(command, subject, *arguments):
        p = producers.get(subject)
        match command, *arguments:
            case "init", name, timeout_ms:
                p = test_librdkafka.producer(t, transactional_id=name, transaction_timeout_ms=timeout_ms)
                producers[subject] = p
                p.init_transactions(30)
            case "send", topic, value:
                # Otherwise the producer looks the topic up only at its next scan, once a second.
                p.list_topics(topic, 20)
                test_librdkafka.send(p, topic, [(None, value)])
            case "offset", group, topic, offset:
                # Wait until the group's coordinator has loaded, or librdkafka can block beyond its timeout (#5456).
                test_kafka_python.consumer(t, group_id=group).committed(TopicPartition(topic, 0))
                metadata = test_librdkafka.consumer(t, group_id=group).consumer_group_metadata()
                p.send_offsets_to_transaction([ck.TopicPartition(topic, 0, offset)], metadata, 30)
            case "read", topic, count:
                c = test_librdkafka.assigned(t, topic, isolation_level=subject, fetch_wait_max_ms=50)
                return " ".join(m.value().decode() for m in test_librdkafka.read(c, count))
            case _:
                getattr(p, f"{command}_transaction")()

    return run


@test(timeout_s=90)
def librdkafka(t):
    """Commit, abort, fencing and timeout, with records in two topics and offsets; both isolation levels."""
    scenario(t, librdkafka_client(t))


@test(timeout_s=90)
def kafka_python(t):
    """The same scenario."""
    producers = {}

    def run(command, subject, *arguments):
        p = producers.get(subject)
        match command, *arguments:
            case "init", name, timeout_ms:
                p = test_kafka_python.producer(t, transactional_id=name, transaction_timeout_ms=timeout_ms)
                producers[subject] = p
                p.init_transactions()
            case "send", topic, value:
                p.send(topic, value.encode()).get(30)
            case "offset", group, topic, offset:
                p.send_offsets_to_transaction({TopicPartition(topic, 0): OffsetAndMetadata(offset, "", -1)}, group)
            case "read", topic, count:
                c = test_kafka_python.assigned(t, topic, isolation_level=subject)
                return " ".join(r.value.decode() for r in test_kafka_python.read(c, count))
            case _:
                getattr(p, f"{command}_transaction")()

    scenario(t, run)


@test(timeout_s=90)
def aiokafka(t):
    """The same scenario."""
    producers, loop, connect = {}, asyncio.new_event_loop(), {"bootstrap_servers": t.bootstrap}

    async def run(command, subject, *arguments):
        p = producers.get(subject)
        match command, *arguments:
            case "init", name, timeout_ms:
                p = aio.AIOKafkaProducer(**connect, transactional_id=name, transaction_timeout_ms=timeout_ms)
                producers[subject] = p
                await p.start()
            case "send", topic, value:
                await p.send_and_wait(topic, value.encode())
            case "offset", group, topic, offset:
                await p.send_offsets_to_transaction({aio.TopicPartition(topic, 0): offset}, group)
            case "read", topic, count:
                async with aio.AIOKafkaConsumer(**connect, isolation_level=subject, auto_offset_reset="earliest") as c:
                    c.assign([aio.TopicPartition(topic, 0)])
                    return " ".join(r.value.decode() for r in await test_aiokafka.read(c, count))
            case _:
                await getattr(p, f"{command}_transaction")()

    scenario(t, lambda *command: loop.run_until_complete(run(*command)))


@test(timeout_s=90)
def java(t):
    """The same scenario."""
    scenario(t, external_client(*t.java("Transactions.serve")))


@test(timeout_s=90)
def kafkajs(t):
    """The same scenario."""
    client = external_client("node", f"{HERE}/kafkajs/transaction.js", t.bootstrap, t.name())
    # kafkajs returns aborted records unless their ranges are sorted by first offset. Kafka sorts them by their end.
    scenario(t, client, nests_aborts=t.against == "ringlog")


@test(timeout_s=90)
def franz_go(t):
    """The same scenario without offsets, which only a group member can commit: see go.franzTransactSession."""
    scenario(t, external_client(f"{CACHE}/goclients", t.bootstrap, t.name(), "franzServe"), has_offsets=False)


@test(timeout_s=90)
def sarama(t):
    """The same scenario."""
    scenario(t, external_client(f"{CACHE}/goclients", t.bootstrap, t.name(), "saramaServe"))


@test(timeout_s=60)
def kafka_go(t):
    """kafka-go has no transactional producer and does not filter aborted records. It reads committed ones."""
    topic, _, writer = open_transaction(t)
    reader = external_client(f"{CACHE}/goclients", t.bootstrap, t.name(), "kafkaGoServe")
    same(reader("read", "read_uncommitted", topic, 1), "open")
    for command in (("commit", "p"), ("begin", "p"), ("send", "p", topic, "next"), ("commit", "p")):
        writer(*command)
    same(reader("read", "read_committed", topic, 2), "open next")


def open_transaction(t):
    """Returns the topic, the transactional id, and the client, whose producer is named p."""
    topic, name, client = t.topic(), t.name("txn"), librdkafka_client(t)
    client("init", "p", name, 600_000)
    client("begin", "p")
    client("send", "p", topic, "open")
    return topic, name, client


def relay(listener, port, reconnected):
    """Forwards connections to a port, and drops the first Produce response with its connection.

    The next connection sets `reconnected`.
    """
    lost = threading.Event()

    def frame(stream):
        size = stream.read(4)
        if not size:
            raise ConnectionError
        return size + stream.read(int.from_bytes(size, "big"))

    def forward(client):
        with contextlib.suppress(OSError), client, socket.create_connection(("127.0.0.1", port)) as broker:
            with client.makefile("rb") as requests, broker.makefile("rb") as responses:
                while True:
                    request = frame(requests)
                    broker.sendall(request)
                    response = frame(responses)
                    if request[4:6] == bytes(2) and not lost.is_set():
                        lost.set()
                        return
                    client.sendall(response)

    with contextlib.suppress(OSError):
        while True:
            client = listener.accept()[0]
            if lost.is_set():
                reconnected.set()
            threading.Thread(target=forward, args=(client,), daemon=True).start()


@test(timeout_s=90)
def librdkafka_aborts_after_a_lost_response(t):
    """The next transaction reuses the sequence number. It must not commit without its record."""
    port, reconnected = reserve(), threading.Event()
    with socket.create_server(("127.0.0.1", 0)) as listener:
        t.bootstrap = f"127.0.0.1:{listener.getsockname()[1]}"
        threading.Thread(target=relay, args=(listener, port, reconnected), daemon=True).start()
        with single_broker(f"--set=listeners=PLAINTEXT://127.0.0.1:{port}",
                           f"--set=advertised.listeners=PLAINTEXT://{t.bootstrap}"):
            topic = t.topic()
            p = test_librdkafka.producer(t, transactional_id=t.name("txn"), retry_backoff_ms=2000,
                                         retry_backoff_max_ms=2000)
            p.init_transactions(30)
            p.list_topics(topic, 20)
            p.begin_transaction()
            p.produce(topic, "aborted")
            # librdkafka neither purges nor retries a batch that is still in flight when the abort begins.
            assert reconnected.wait(30), "the batch is written, and waits for its retry"
            p.abort_transaction(30)
            p.begin_transaction()
            p.produce(topic, "refused")
            error = raises(ck.KafkaException, p.commit_transaction, 30).args[0]
            same(error.code(), ck.KafkaError.OUT_OF_ORDER_SEQUENCE_NUMBER)


@test(timeout_s=60)
def kcat(t):
    """kcat fences an open transaction, commits its own, and reads at both isolation levels."""
    topic, name, client = open_transaction(t)
    test_kcat.produce(t, topic, ["1", "2"], "-X", f"transactional.id={name}")
    same(raises(ck.KafkaException, client, "commit", "p").args[0].code(), ck.KafkaError._FENCED)
    for level, want in (("read_committed", ["1", "2"]), ("read_uncommitted", ["open", "1", "2"])):
        same(test_kcat.kcat(t, "-Cq", "-t", topic, "-c", len(want), "-X", f"isolation.level={level}").lines(), want)


@test(timeout_s=120)
def java_tool(t):
    """kafka-transactions.sh shows an open transaction, does not find it hanging, and terminates it."""
    topic, name, client = open_transaction(t)

    def rows(*arguments):
        lines = t.tool("TransactionsCommand", "--bootstrap-server", t.bootstrap, *arguments).lines()
        table = [line.split() for line in lines if "\t" in line]
        return [dict(zip(table[0], row, strict=True)) for row in table[1:]]

    [listed] = [row for row in rows("list") if row["TransactionalId"] == name]
    [described] = rows("describe", "--transactional-id", name)
    same((listed["TransactionState"], described["TopicPartitions"]), ("Ongoing", f"{topic}-0"))
    [producer] = rows("describe-producers", "--topic", topic, "--partition", 0)
    same((producer["ProducerId"], producer["CurrentTransactionStartOffset"]), (listed["ProducerId"], "0"))
    same(rows("find-hanging", "--topic", topic, "--max-transaction-timeout", 0), [])
    rows("forceTerminateTransaction", "--transactionalId", name)
    same(raises(ck.KafkaException, client, "commit", "p").args[0].code(), ck.KafkaError._FENCED)
