"""Topics with two replicas, which are written through every fault. Each round of faults has new ones."""

import contextlib
from typing import Any

from cluster import SoakCluster
from confluent_kafka import KafkaException
from ledger import PARTITIONS
from rig import waits
from rig.brokers import Broker
from rig.records import Reader, Writer
from workload import SCRATCH, configs, reader_settings

RECORDS_PER_S = 20
# With `async`, the leader's kill may lose what it acknowledged alone.
DURABILITIES = "quorum", "commit"


class Pairs:
    """One topic has min ISR 1, and the other min ISR 2. Neither may lose a record."""

    def __init__(self, stack: contextlib.ExitStack, cluster: SoakCluster) -> None:
        self.cluster, self.work = cluster, cluster.tasks.work
        self.running = stack.enter_context(contextlib.ExitStack())
        self.readers: dict[int, Reader] = {}  # by min ISR

    def renew(self, turn: int) -> None:
        self.finish()
        for min_isr in 1, 2:
            topic = f"{SCRATCH}pair-{min_isr}-{turn}"
            settings = configs({"min.insync.replicas": min_isr, "ringlog.durability": DURABILITIES[turn % 2]})
            shape = "--replication-factor=2", f"--partitions={PARTITIONS}"
            self.cluster.client("topic", "create", topic, *shape, *settings)
            writer = Writer(self.running, reader_settings(self.cluster), topic, range(PARTITIONS), RECORDS_PER_S)
            self.readers[min_isr] = Reader(writer)
            writer.await_progress()

    def check(self) -> None:
        for min_isr, reader in self.readers.items():
            before = len(reader.served)
            reader.check()
            self.work[f"records with two replicas and min ISR {min_isr}"] += len(reader.served) - before

    def finish(self) -> None:
        """Reads the topics again from their start, and deletes them."""
        for reader in self.readers.values():
            reader.writer.stop()
            Reader(reader.writer).check()
            self.cluster.client("topic", "delete", reader.writer.topic)

    def _partitions_on(self, broker: Broker, writer: Writer) -> list[Any]:
        """From Metadata: `topic describe` also needs the offsets, which a new leader below min ISR does not have."""
        found: list[Any] = []

        def is_listed() -> bool:
            with contextlib.suppress(KafkaException):
                found.extend(writer.producer.list_topics(writer.topic, 10).topics[writer.topic].partitions.values())
            return bool(found)

        waits.until(is_listed, f"{writer.topic} is listed", every_s=0.5)
        return [it for it in found if len(it.replicas) == 2 and broker.node in it.replicas]

    def check_outage(self, broker: Broker) -> None:
        """While the broker is down, its partitions acknowledge writes with min ISR 1, and none with min ISR 2."""
        lenient, strict = (self.readers[min_isr].writer for min_isr in (1, 2))
        first = {writer: writer.sent + 1 for writer in (lenient, strict)}

        def continues() -> bool:
            # On a slow host, the broker may have been alone in an ISR.
            partitions = self._partitions_on(broker, lenient)
            with_copy = {it.id for it in partitions if set(it.isrs) - {broker.node}}
            is_done = with_copy <= lenient.progressed(first[lenient])
            self.work["writes that one of two replicas accepted"] += is_done and bool(with_copy)
            return is_done

        waits.until(continues, f"{lenient.topic} accepts writes without broker {broker.node}", every_s=1)
        waits.sleep(2)
        # In this order, because a partition that has moved away may acknowledge.
        progressed = strict.progressed(first[strict])
        blocked = {it.id for it in self._partitions_on(broker, strict)}
        assert not progressed & blocked, f"one replica acknowledged {strict.topic} {progressed & blocked}"
        self.work["writes that one of two replicas refused"] += bool(blocked)
