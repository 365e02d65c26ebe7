"""A drive that keeps stalling must stay out of the ISRs, even if that ends another broker's probation."""

import time
from argparse import ArgumentParser, Namespace
from collections.abc import Callable
from contextlib import ExitStack
from pathlib import Path

from cluster import NODES, PARTITIONS, SlowCluster
from rig import waits
from rig.drive import Drive
from rig.records import Reader, Writer

TOPIC = "numbers"
RELEASED = "is no longer degraded"


def add_options(parser: ArgumentParser) -> None:
    parser.add_argument("--seconds", type=float, default=30, help="how long the second drive must stay out")
    parser.add_argument("--stall", type=float, default=0.5, help="seconds of each stall")
    parser.add_argument("--gap", type=float, default=0.002, help="seconds between two stalls")


def keep_stalling(stack: ExitStack, drive: Drive, options: Namespace) -> None:
    def stall() -> None:
        drive.stall()
        time.sleep(options.stall)
        drive.thaw()

    waits.repeat(stack, stall, options.gap)


def run(stack: ExitStack, directory: Path, options: Namespace) -> None:
    cluster = SlowCluster(stack, directory, options)
    cluster.create(TOPIC)
    healthy, second, first = NODES
    writer = Writer(stack, cluster.settings, TOPIC, range(PARTITIONS), 200)
    writer.await_progress()

    def is_only_demoted(node: int) -> bool:
        members = cluster.json("cluster", "status", node=healthy)["members"]
        return [it["node"] for it in members if any(d["is_demoted"] for d in it.get("degraded", []))] == [node]

    def is_only_out(node: int) -> bool:
        partitions = cluster.describe(TOPIC, node=healthy)["partitions"]
        return all(set(it["isr"]) == set(NODES) - {node} for it in partitions)

    def until(is_so: Callable[[int], bool], node: int, what: str) -> None:
        began = time.monotonic()
        waits.until(lambda: is_so(node), f"only broker {node} is {what}", 0.2)
        print(f"{time.monotonic() - began:.1f} s later, only broker {node} is {what}")

    with ExitStack() as fault:
        keep_stalling(fault, cluster.drives[first][0], options)
        until(is_only_demoted, first, "demoted")
    with ExitStack() as fault:
        keep_stalling(fault, cluster.drives[second][0], options)
        until(is_only_demoted, second, "demoted")
        until(is_only_out, second, "out of the ISRs")
        waits.sleep(options.seconds)
        writer.await_progress()
        assert not cluster.brokers[healthy].log.find(0, RELEASED, f"node_id={second}"), "a stalling drive has returned"
        assert is_only_demoted(second), "a stalling drive is no longer demoted"
    cluster.await_health()
    writer.stop()
    Reader(writer).check()
    print(f"all {writer.count()} acknowledged records are served")
