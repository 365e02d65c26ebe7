"""Real clients under faults: see `tests/clients/steady`. Java's part is `Data.steady`."""

import os
import subprocess
import sys
from collections.abc import Callable
from contextlib import ExitStack

import harness
from confluent_kafka.admin import AdminClient
from installed import CACHE
from rig import waits
from rig.records import Reader, Writer


def librdkafka(topic: str, bootstrap: str, per_s: int = 300, size: int = 8, burst: int = 0) -> None:
    """Each partition gets its first `burst` records without a pause."""
    # Brokers are often down, which is not worth a log message.
    client = {"bootstrap.servers": bootstrap, "log_level": 2, "socket.timeout.ms": 10_000}
    # The default: only the brokers' responses may lead it to a new leader.
    client["topic.metadata.refresh.interval.ms"] = 300_000
    admin = AdminClient(client)
    partitions = harness.eventually(lambda: admin.list_topics(topic, 60).topics[topic].partitions, "the partitions")
    count = len(partitions)
    with ExitStack() as stack:
        writer = Writer(stack, client | {"batch.size": 65_536}, topic, range(count), per_s, size, burst * count)
        waits.until(lambda: writer.progressed(0), "the first record is acknowledged")
        print("writing")
        sys.stdin.read()
        writer.stop()
    Reader(writer).check()
    print(f"{writer.sent} records, once and in order")


def backlog(topic: str, bootstrap: str) -> None:
    librdkafka(topic, bootstrap, per_s=50, size=1000, burst=512)


def java(topic: str, bootstrap: str) -> None:
    libs = subprocess.run([harness.PEER, "libs"], stdout=subprocess.PIPE, text=True, check=True).stdout.strip()
    classes = f"{libs}/*:{CACHE}/clients.jar"
    command = ["java", *harness.JAVA_FLAGS.split(), "-cp", classes, "ClientTest", bootstrap, topic, "Data.steady"]
    os.execvp("java", command)


if __name__ == "__main__":
    clients: dict[str, Callable[[str, str], None]] = {"librdkafka": librdkafka, "java": java, "backlog": backlog}
    clients[sys.argv[1]](*sys.argv[2:])
