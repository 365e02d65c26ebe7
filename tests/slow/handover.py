"""Planned leader changes must lose no record that was acknowledged with acks=1."""

from argparse import ArgumentParser, Namespace
from contextlib import ExitStack
from pathlib import Path

from choices import names_of
from cluster import NODES, PARTITIONS, SlowCluster
from rig.records import Reader, Writer

TOPIC = "numbers"


def reorder(cluster: SlowCluster, _: int) -> None:
    for number, partition in cluster.partitions(TOPIC).items():
        first, second, third = partition.replicas
        cluster.client("cluster", "move", TOPIC, number, f"--to={second},{third},{first}", "--no-wait")


def maintenance(cluster: SlowCluster, node: int) -> None:
    cluster.client("cluster", "maintenance", node)
    cluster.client("cluster", "maintenance", node, "--end")


WAYS = {"reorder": reorder, "maintenance": maintenance, "shutdown": SlowCluster.restart}


def add_options(parser: ArgumentParser) -> None:
    parser.add_argument("--rounds", type=int, default=9, help="each round uses each way once")
    parser.add_argument("--ways", type=names_of(WAYS), default=",".join(WAYS), help="preferred elections follow each")
    parser.add_argument("--rate", type=int, default=20_000, help="records per second, of both producers together")


def run(stack: ExitStack, directory: Path, options: Namespace) -> None:
    cluster = SlowCluster(stack, directory, options)
    cluster.create(TOPIC)
    client = cluster.settings | {"acks": "1"}
    writers = [Writer(stack, client, TOPIC, range(n, PARTITIONS, 2), options.rate / 2) for n in (0, 1)]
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
    epochs = sum(it["leader_epoch"] for it in cluster.describe(TOPIC)["partitions"])
    result = f"{missing} of {sum(map(Writer.count, writers))} acknowledged records are missing"
    print(f"{result} after {epochs} new leader epochs")
    assert not missing, result
