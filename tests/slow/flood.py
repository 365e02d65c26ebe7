"""Bulk load whose records are not checked."""

import os
import re
import time
from collections.abc import Sequence
from contextlib import ExitStack, suppress

from cluster import PARTITIONS, SlowCluster
from confluent_kafka import Producer
from rig import waits
from rig.brokers import BINARY, Process

VALUE = os.urandom(64_000)


class Bench:
    """`ringlog bench produce` in the background. It costs less CPU than `Flood`, but expects a healthy cluster."""

    def __init__(self, stack: ExitStack, cluster: SlowCluster, topic: str, seconds: float, rate: str = "max") -> None:
        arguments = (
            f"bench produce --json -b {cluster.bootstrap} --topic {topic} --rate {rate} --partitions {PARTITIONS} "
            f"--connections {PARTITIONS} --warmup 1s --duration {seconds * 1000:.0f}ms"
        )
        command = [BINARY, *arguments.split()]
        self.process = Process(stack, cluster.directory / f"bench-{topic}.log", command)

    def await_mb_per_s(self) -> float:
        while self.process.child.poll() is None:
            waits.sleep(0.2)
        output = self.process.log.text()
        assert self.process.child.returncode == 0, f"the load has failed: {output}"
        return float(re.findall(r'"mb_per_s": *([\d.]+)', output)[-1])


class Flood:
    """Offers a fixed rate to the given partitions, through leader changes and errors."""

    def __init__(
        self, stack: ExitStack, cluster: SlowCluster, topic: str, partitions: Sequence[int], mb_per_s: float
    ) -> None:
        # The timeouts replace a blocked connection, so that a hung partition keeps receiving new requests.
        limits = {"queue.buffering.max.kbytes": 128 << 10, "message.timeout.ms": 4000, "socket.timeout.ms": 3000}
        self.producer = Producer(cluster.settings | limits | {"acks": "all", "linger.ms": 0})
        self.topic, self.partitions, self.period_s = topic, partitions, len(VALUE) / 1e6 / mb_per_s
        self.began, self.sent = time.monotonic(), 0
        stack.callback(delattr, self, "producer")
        waits.repeat(stack, self._send)

    def _send(self) -> None:
        self.sent += 1
        waits.sleep_until(self.began + self.sent * self.period_s)
        partition = self.partitions[self.sent % len(self.partitions)]
        with suppress(BufferError):
            self.producer.produce(self.topic, VALUE, partition=partition)
        self.producer.poll(0)
