"""All brokers lose power while a drive is stalled, and must then serve every acknowledged record."""

import random
import signal
import time
from argparse import ArgumentParser, Namespace
from contextlib import ExitStack
from pathlib import Path

from cluster import DEGRADED, NODES, PARTITIONS, SlowCluster
from rig import waits
from rig.records import Reader, Writer


def add_options(parser: ArgumentParser) -> None:
    parser.add_argument("--cuts", type=int, default=5, help="number of power cuts")
    parser.add_argument("--stalled", type=int, choices=range(4), default=1, help="drives that stall before each cut")
    parser.add_argument("--rate", type=int, default=2000, help="records per second")
    parser.add_argument("--seed", type=int, default=random.randrange(1 << 32), help="selects the stalls and restarts")


def cut_power(cluster: SlowCluster) -> None:
    # Stop the brokers first, so that none reacts to an I/O error or to the exit of another.
    for broker in cluster.brokers.values():
        broker.is_killed = True
        broker.child.send_signal(signal.SIGSTOP)
    for (drive,) in cluster.drives.values():
        drive.power_off()
    cluster.thaw()
    for broker in cluster.brokers.values():
        broker.kill()
    for (drive,) in cluster.drives.values():
        drive.power_on()


def isr_removals(cluster: SlowCluster) -> int:
    return len(cluster.logged("ISR shrank") + cluster.logged(DEGRADED))


def run(stack: ExitStack, directory: Path, options: Namespace) -> None:
    print(f"seed {options.seed}")
    rng = random.Random(options.seed)
    cluster = SlowCluster(stack, directory, options, write_cache=True)
    cluster.create("numbers")
    writer = Writer(stack, cluster.settings, "numbers", range(PARTITIONS), options.rate)
    reader, total = Reader(writer), 0
    for cut in range(1, options.cuts + 1):
        began = time.monotonic()
        writer.await_progress()
        removals = isr_removals(cluster)
        cluster.await_health()
        stalled, stall_s = rng.sample(NODES, options.stalled), rng.uniform(0.05, 0.5)
        for node in stalled:
            cluster.drives[node][0].stall()
        first = writer.sent
        waits.sleep(stall_s)
        cut_power(cluster)
        # Count only the records that were also sent during the stall: the stalled drives cannot have them.
        during = sum(number >= first for numbers in writer.acknowledged.values() for number in numbers)
        total += during
        order = rng.sample(NODES, len(NODES))
        early = 2 if rng.random() < 0.5 and isr_removals(cluster) == removals else 3
        print(f"cut {cut}: {stalled} stalled for {stall_s * 1000:.0f} ms, {during} records acknowledged meanwhile")
        for nodes in filter(None, (order[:early], order[early:])):
            print(f"  starting {nodes}")
            for node in nodes:
                cluster.brokers[node].start()
                waits.sleep(rng.uniform(0, 0.2))
            reader.check()
        cluster.await_health()
        print(f"  ok after {time.monotonic() - began:.1f} s")
    writer.stop()
    Reader(writer).check()
    print(f"all {writer.count()} acknowledged records are served; {total} were acknowledged during the stalls")
    if options.durability == "quorum" and options.stalled == 1:
        assert total > 0, "no record was acknowledged during a stall, so the cuts did not test quorum durability"
