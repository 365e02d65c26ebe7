"""Loads a metered drive until its broker gathers batches and writes them once."""

import contextlib
import time

from cluster import DRIVE_BYTES_PER_S, MIB, NEVER_KILLED, SoakCluster
from rig import waits
from rig.brokers import Broker
from rig.records import Reader, Writer
from workload import SCRATCH, create_topic, reader_settings

PARTITIONS, WRITERS, RECORD_BYTES = 16, 4, 16_000
# The drive gets half of this load, which is too much to be written twice.
BYTES_PER_S = 1.5 * DRIVE_BYTES_PER_S
# Larger batches would be written once without gathering.
CLIENT = {"batch.num.messages": 2, "queue.buffering.max.kbytes": 4096}
# The load ends after this time, or at that number of direct bytes.
SECONDS_MAX, DIRECT_BYTES = 40, 30 * MIB
WRITTEN_ONCE = "direct bytes while a metered drive gathers"


def saturate_drive(cluster: SoakCluster, broker: Broker) -> None:
    """The broker has the only replicas. If it may be killed, it is killed under that load."""
    tasks, label = cluster.tasks, f'directory="{cluster.drives[broker.node].path}/data"'
    topic = f"{SCRATCH}bulk-{tasks.work['saturate']}"
    create_topic(cluster, topic, [[broker.node]] * PARTITIONS, {"ringlog.durability": "commit"})
    client, per_s = reader_settings(cluster) | CLIENT, BYTES_PER_S / RECORD_BYTES / WRITERS
    end, direct = time.monotonic() + SECONDS_MAX, 0
    last: float | None = None

    def has_gathered() -> bool:
        nonlocal direct, last
        total = broker.metric("direct_write_bytes_total") if broker.metric("drive_gathering", label) else None
        direct += int(total - last) if total is not None and last is not None else 0
        last = total
        return direct >= DIRECT_BYTES or time.monotonic() > end

    with contextlib.ExitStack() as stack:
        shares = [range(n, PARTITIONS, WRITERS) for n in range(WRITERS)]
        writers = [Writer(stack, client, topic, partitions, per_s, RECORD_BYTES) for partitions in shares]
        waits.until(has_gathered, "the load ends", every_s=1)
        amplification = broker.metric("drive_write_amplification", label) or 0
        if broker.node != NEVER_KILLED:
            broker.kill()
            broker.start()
    tasks.log(f"{direct // MIB} MiB written directly while gathering; {amplification:.2f} bytes written per byte")
    tasks.work[WRITTEN_ONCE] += direct
    for writer in writers:
        writer.stop()
        Reader(writer).check()
    cluster.client("topic", "delete", topic)
