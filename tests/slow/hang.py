"""One of a broker's two drives hangs, which must affect only the replicas on that drive."""

import time
from argparse import ArgumentParser, Namespace
from contextlib import ExitStack
from pathlib import Path

from cluster import BALANCED, MEMORY_MIB, PARTITIONS, SlowCluster
from confluent_kafka import Producer
from flood import Flood
from rig import waits
from rig.drive import Drive
from rig.records import Reader, Writer

REPLICATED = "replicated", "bulk"


def add_options(parser: ArgumentParser) -> None:
    parser.add_argument("--seconds", type=float, default=40, help="minimum duration of the hang")
    parser.add_argument("--flood", type=float, default=20, help="MB/s of each of the two floods")
    parser.add_argument("--victim", choices=("controller", "other"), default="other", help="the faulty broker")


def create_files(cluster: SlowCluster, topic: str) -> None:
    """A replica gets its directory with its first records. `Reader` skips records that have a key."""
    producer, partitions = Producer(cluster.settings), cluster.partitions(topic)
    for number in partitions:
        producer.produce(topic, bytes(500_000), key="first", partition=number)
    waits.until(lambda: producer.flush(0.1) == 0, f"{topic} accepts records")
    replicas = sum(len(it.replicas) for it in partitions.values())
    drives = [drive for drives in cluster.drives.values() for drive in drives]
    waits.until(lambda: sum(len(partitions_on(cluster, it, topic)) for it in drives) == replicas, f"{topic} has files")


def partitions_on(cluster: SlowCluster, drive: Drive, topic: str) -> list[int]:
    return drive.partitions(cluster.topic_directory(topic))


def check_unaffected(cluster: SlowCluster, victim: int, partitions: dict[str, list[int]]) -> None:
    for topic, numbers in partitions.items():
        for it in map(cluster.partitions(topic).get, numbers):
            assert victim in it.isrs, f"the healthy drive has left the ISR of {topic}-{it.id}"
            assert it.leader == victim or it.replicas[0] != victim, f"the healthy drive does not lead {topic}-{it.id}"
    assert cluster.peak_rss_mib() <= MEMORY_MIB, f"a broker has used {cluster.peak_rss_mib()} of {MEMORY_MIB} MiB"


def run(stack: ExitStack, directory: Path, options: Namespace) -> None:
    cluster = SlowCluster(stack, directory, options, drives=2)
    victim = cluster.victim(options.victim)
    healthy, hung = cluster.drives[victim]
    assert (healthy.path / "data/metadata").exists(), "the metadata log is not on the first drive"
    cluster.create("replicated")
    cluster.create("bulk", keep_all=False)
    cluster.create("single", [[victim]] * 2)
    cluster.create("single-bulk", [[victim]] * 2, keep_all=False)
    for topic in cluster.topics:
        create_files(cluster, topic)
    unaffected = {topic: partitions_on(cluster, healthy, topic) for topic in REPLICATED}
    led = {n for n, replicas in enumerate(BALANCED) if replicas[0] == victim}
    assert len(led & set(unaffected["replicated"])) == 1, "each of the victim's drives must lead a partition"
    for topic in "single", "single-bulk":
        assert len(partitions_on(cluster, hung, topic)) == 1, f"each drive must have one partition of {topic}"
    replicated = Writer(stack, cluster.settings, "replicated", range(PARTITIONS), 500)
    single, blocked = (
        Writer(stack, cluster.settings, "single", partitions_on(cluster, it, "single"), 100) for it in (healthy, hung)
    )
    with ExitStack() as floods:
        Flood(floods, cluster, "bulk", range(PARTITIONS), options.flood)
        Flood(floods, cluster, "single-bulk", partitions_on(cluster, hung, "single-bulk"), options.flood)
        for writer in replicated, single, blocked:
            writer.await_progress()
        hung.stall()
        began = time.monotonic()
        print(f"the second drive of broker {victim} hangs")
        waits.repeat(floods, lambda: check_unaffected(cluster, victim, unaffected), 0.2)
        for seconds in 0, options.seconds / 2, options.seconds:
            waits.sleep_until(began + seconds)
            replicated.await_progress()
            single.await_progress()
            print(f"{time.monotonic() - began:.1f} s: the producers progress; peak RSS {cluster.peak_rss_mib()} MiB")
    waits.check_threads()
    hung.thaw()
    waits.until(cluster.is_healthy, "all replicas have rejoined after the thaw", 0.5)
    for writer in replicated, single, blocked:
        writer.await_progress()
        writer.stop()
        Reader(writer).check()
        print(f"all {writer.count()} acknowledged records of {writer.topic} {list(writer.partitions)} are served")
