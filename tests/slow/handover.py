"""Planned leader changes must lose no record that was acknowledged with acks=1."""

from argparse import ArgumentParser, Namespace
from contextlib import ExitStack
from pathlib import Path

from choices import names_of
from cluster import NODES, PARTITIONS
from records import Reader, Writer
from ringlog_cluster import Ringlog

TOPIC = "numbers"


def reorder(cluster: Ringlog, _: int) -> None:
    for number, partition in cluster.partitions(TOPIC).items():
        first, second, third = partition.replicas
        cluster.command(f"cluster move {TOPIC} {number} --to {second},{third},{first} --no-wait")


def maintenance(cluster: Ringlog, node: int) -> None:
    cluster.command(f"cluster maintenance {node}")
    cluster.command(f"cluster maintenance {node} --end")


WAYS = {"reorder": reorder, "maintenance": maintenance, "shutdown": Ringlog.restart}


def add_options(parser: ArgumentParser) -> None:
    parser.add_argument("--rounds", type=int, default=9, help="each round uses each way once")
    parser.add_argument("--ways", type=names_of(WAYS), default=",".join(WAYS), help="preferred elections follow each")
    parser.add_argument("--rate", type=int, default=20_000, help="records per second, of both producers together")


def run(stack: ExitStack, directory: Path, options: Namespace) -> None:
    cluster = Ringlog(stack, directory, options.durability, options.set)
    cluster.create(TOPIC)
    writers = [Writer(stack, cluster, TOPIC, options.rate // 2, range(n, PARTITIONS, 2), acks="1") for n in (0, 1)]
    for number in range(options.rounds):
        for way in options.ways:
            for writer in writers:
                writer.await_progress()
            WAYS[way](cluster, NODES[number % len(NODES)])
            cluster.await_health()
        print(f"round {number + 1}: {sum(map(Writer.count, writers))} records acknowledged")
    for writer in writers:
        writer.stop()
    missing = sum(len(Reader(writer).missing()) for writer in writers)
    epochs = sum(it["leader_epoch"] for it in cluster.json(f"topic describe {TOPIC}")["topics"][0]["partitions"])
    result = f"{missing} of {sum(map(Writer.count, writers))} acknowledged records are missing"
    print(f"{result} after {epochs} new leader epochs")
    assert not missing, result
