"""Real clients under faults: see `tests/clients/steady`. Java's part is `Data.steady`."""

import os
import subprocess
import sys
import threading
import time

from confluent_kafka import Consumer, Producer, TopicPartition

import harness

PATIENCE_S = 60


def librdkafka(topic, bootstrap, pause_s=0.003, size=0, burst=0):
    """Writes to the partitions in turn. Each gets its first `burst` records without a pause."""
    over, errors, sent = threading.Event(), [], 0
    threading.Thread(target=lambda: (sys.stdin.read(), over.set()), daemon=True).start()
    # Brokers are often down, which is not worth a log message or a long backoff.
    common = {"bootstrap.servers": bootstrap, "reconnect.backoff.max.ms": 500, "log_level": 2}
    # Without a limit on its time a record is lost only by the broker.
    producer = Producer({**common, "enable.idempotence": True, "message.timeout.ms": 0, "socket.timeout.ms": 10_000,
                         "batch.size": 65_536})

    def partitions():
        return producer.list_topics(topic, PATIENCE_S).topics[topic].partitions

    harness.eventually(partitions, "the topic has partitions")
    count = len(partitions())
    while not over.wait(pause_s if sent >= burst * count else 0):
        producer.produce(topic, (b"%d" % sent).ljust(size), partition=sent % count,
                         on_delivery=lambda error, _: error and errors.append(str(error)))
        producer.poll(0)
        sent += 1
        if sent == 1:
            harness.same((producer.flush(PATIENCE_S), errors), (0, []), "the first record")
            print("writing")
    harness.same((producer.flush(PATIENCE_S), errors[:3]), (0, []), "records left and errors")
    assert sent, "nothing was written"

    consumer = Consumer({**common, "group.id": topic, "enable.auto.commit": False})
    due = [list(range(index, sent, count)) for index in range(count)]
    for index in range(count):
        bounds = consumer.get_watermark_offsets(TopicPartition(topic, index), PATIENCE_S)
        harness.same(bounds, (0, len(due[index])), f"start and end of partition {index}")
    consumer.assign([TopicPartition(topic, index, 0) for index in range(count)])
    got, end = [[] for _ in due], time.monotonic() + PATIENCE_S
    while sum(map(len, got)) < sent and time.monotonic() < end:
        for message in consumer.consume(1000, 0.1):
            if not message.error():
                got[message.partition()].append(int(message.value()))
    for index in range(count):
        wrong = next((at for at, number in enumerate(due[index]) if got[index][at:at + 1] != [number]), None)
        assert wrong is None, f"record {wrong} of partition {index} is {got[index][wrong:wrong + 1]}"
    print(f"{sent} records, once and in order")


def backlog(topic, bootstrap):
    librdkafka(topic, bootstrap, pause_s=0.02, size=1000, burst=512)


def java(topic, bootstrap):
    libs = subprocess.run([harness.PEER, "libs"], stdout=subprocess.PIPE, text=True, check=True).stdout.strip()
    os.execvp("java", ["java", *harness.JAVA_FLAGS.split(), "-cp", f"{libs}/*:{harness.CACHE}/clients.jar", "ClientTest",
                       bootstrap, topic, "Data.steady"])


if __name__ == "__main__":
    {"librdkafka": librdkafka, "java": java, "backlog": backlog}[sys.argv[1]](*sys.argv[2:])
