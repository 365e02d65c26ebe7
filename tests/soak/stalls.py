"""Stalls a drive, and checks what each durability acknowledges meanwhile."""

import re
from typing import Any

from audits import check_static
from cluster import SoakCluster
from confluent_kafka import Producer
from harness import same
from rig import waits
from rig.brokers import Broker
from rig.records import record
from workload import DURABILITIES, SCRATCH, Workload, client_settings, create_topic

# One for each of a broker's directories.
PARTITIONS = 2
# Two records make a replica create its directory.
RECORD_BYTES = 300_000
SYMPTOMS = 'symptom="drive_stalls"', 'symptom="drive_hangs"'


class Probe:
    """A topic of one durability, which the broker with the drive follows."""

    def __init__(self, cluster: SoakCluster, broker: Broker, durability: str) -> None:
        self.cluster, self.broker, self.durability = cluster, broker, durability
        self.others = [node for node in cluster.members if node != broker.node][:2]
        self.topic = f"{SCRATCH}{durability}-{cluster.tasks.work['stall']}"
        replicas = [[*self.others, broker.node]] * PARTITIONS
        create_topic(cluster, self.topic, replicas, {"ringlog.durability": durability})
        # A waiting response would delay the later ones on its connection, so each probe has a producer.
        self.producer = Producer({**client_settings(cluster), "enable.idempotence": True})
        self.values: list[list[bytes]] = [[] for _ in range(PARTITIONS)]
        for partition in [*range(PARTITIONS)] * 2:
            self.send(partition, RECORD_BYTES)
        self.flush()
        name = cluster.topic_directory(self.topic)
        waits.until(lambda: len(broker.files(f"topics/{name}/*")) >= PARTITIONS, f"{self.topic} has files")
        self.on_drive = cluster.drives[broker.node].partitions(name)

    def send(self, partition: int, size: int = 100) -> None:
        def on_delivery(error: Any, _: Any) -> None:
            same(error, None, f"the error of a write to {self.topic}")

        values = self.values[partition]
        values.append(record(str(partition), len(values), size))
        self.producer.produce(self.topic, values[-1], partition=partition, on_delivery=on_delivery)

    def write_to_drive(self) -> None:
        for partition in self.on_drive:
            self.send(partition)

    def flush(self) -> None:
        waits.until(lambda: self.producer.flush(0.2) == 0, f"{self.topic} acknowledges", every_s=0)

    def is_drive_in_sync(self) -> bool:
        """One broker's metadata may lag, so both possible leaders must agree."""
        views = (self.cluster.describe(self.topic, node=node) for node in self.others)
        return all(any(self.broker.node in it["partitions"][n]["isr"] for n in self.on_drive) for it in views)

    def check_stalled_replicas(self) -> None:
        """Removes the other replicas, so that the records are read from the broker with the drive."""

        def has_single_replicas() -> bool:
            return all(len(it["isr"]) == 1 for it in self.cluster.describe(self.topic)["partitions"])

        self.cluster.client("topic", "alter", self.topic, "--config=min.insync.replicas=1")
        for partition in range(PARTITIONS):
            self.cluster.client("cluster", "move", self.topic, partition, f"--to={self.broker.node}")
        waits.until(has_single_replicas, f"{self.topic} has single replicas", every_s=0.5)
        check_static(self.cluster, self.topic, self.values)


def stall_drive(cluster: SoakCluster, load: Workload, broker: Broker, seconds: float) -> None:
    """The stall lasts until the drive is demoted and all clients have progressed, and then for `seconds`."""
    tasks, drive, start = cluster.tasks, cluster.drives[broker.node], broker.log.end()
    probes = [Probe(cluster, broker, durability) for durability in DURABILITIES]
    # On a slow host only the first probe is checked before the demotion, so quorum and async take turns.
    if tasks.work["stall"] % 2:
        probes[:2] = probes[1], probes[0]
    cluster.await_health()
    # An append would have to read the drive if the partition's last block had left memory.
    for probe in probes:
        probe.write_to_drive()
        probe.flush()
    witness = cluster.brokers[probes[0].others[0]]
    witness_start, in_sync = witness.log.end(), {}

    def is_degraded() -> bool:
        return any(witness.metric("degraded", f'broker="{broker.node}"', symptom) for symptom in SYMPTOMS)

    try:
        drive.stall()
        began = tasks.seconds()
        for probe in probes:
            probe.write_to_drive()
        # A commit write that has not waited must be examined before the demotion excuses it.
        probes[0].flush()
        for probe in reversed(probes) if probes[-1].producer.flush(0.1) == 0 else probes:
            probe.flush()
            delay, in_sync[probe] = tasks.seconds() - began, probe.is_drive_in_sync()
            tasks.log(f"{probe.durability}: acknowledged within {delay:.1f} s; drive in sync: {in_sync[probe]}")
        waits.until(is_degraded, f"the drive of broker {broker.node} is degraded", every_s=1)
        load.catch_up()
        waits.sleep(seconds)
    finally:
        drive.thaw()
    for probe in probes:
        if probe.on_drive and not broker.log.find(start, "moving the replica to another directory", probe.topic):
            if probe.durability == "commit":
                assert not in_sync[probe], f"{probe.topic} acknowledged a record that an in-sync replica had not synced"
                tasks.work["commit writes that waited for a stalled drive"] += 1
            else:
                # On a slow host the demotion can come first.
                tasks.work[f"{probe.durability} writes that passed a stalled drive"] += in_sync[probe]
        check_static(cluster, probe.topic, probe.values)
    # The probation doubles at each relapse.
    probations_ms = re.findall(r"probation_ms=(\d+)", " ".join(witness.log.find(witness_start, "is degraded")))
    cluster.await_health(extra_s=max(map(int, probations_ms), default=0) / 1000)
    for probe in probes:
        probe.check_stalled_replicas()
        cluster.client("topic", "delete", probe.topic)
