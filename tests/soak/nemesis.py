"""Chooses and injects the faults."""

import itertools
import random
import signal
import time
from collections.abc import Callable, Iterator

from cluster import NEVER_KILLED, NEVER_REMOVED, SHARDS
from flips import flip_bits, flip_both_replicas
from monitor import SAMPLE_S, Monitor
from pairs import Pairs
from rig import waits
from saturation import saturate_drive
from schemas import Schemas
from skew import skew_load
from stalls import stall_drive
from workload import TIERED, Workload, assign_durabilities

# The first saturations each enlarge a broker's memory by about 20 MiB, which would look like a leak after the warm-up.
WARM_UP_SATURATIONS = 3


class Faults:
    """One fault at a time. They run on the main thread, because a process dies with the thread that started it."""

    def __init__(self, load: Workload, pairs: Pairs, schemas: Schemas, monitor: Monitor, seed: int) -> None:
        cluster, self.pairs = load.cluster, pairs
        self.cluster, self.load, self.monitor, self.tasks = cluster, load, monitor, cluster.tasks
        self.schemas, self.random = schemas, random.Random(seed)
        self.with_drives = [cluster.brokers[node] for node in cluster.drives]
        self.random.shuffle(self.with_drives)
        self.round = [self.kill, self.pause, self.kill_worker, self.kill_registry, self.flip, self.skew]
        self.round += [self.kill_replica, self.flip_pair]
        self.round += [self.stall] if self.with_drives else []
        self.round += [self.saturate] if cluster.metered else []

    def schedule(self) -> Iterator[Callable[[], None]]:
        yield from [self.saturate] * WARM_UP_SATURATIONS if self.cluster.metered else []
        for turn, resize in enumerate(itertools.cycle([self.add, self.remove])):
            assign_durabilities(self.cluster, turn)
            self.pairs.renew(turn)
            yield resize
            yield from self.random.sample(self.round, len(self.round))

    def have_all_occurred(self) -> bool:
        return all(self.tasks.work[fault.__name__] for fault in (self.add, self.remove, *self.round))

    def inject(self, fault: Callable[[], None]) -> None:
        if fault not in (self.kill_worker, self.kill_registry):
            self.monitor.is_faulty = self.monitor.was_faulty = True
        fault()
        self.cluster.await_health()
        self.load.catch_up()
        self.pairs.check()
        self.monitor.is_faulty = False
        self.tasks.work[fault.__name__] += 1
        waits.sleep(self.random.uniform(1, 3 * SAMPLE_S))

    def _victim(self, action: str, *spared: int) -> int:
        node = self.random.choice([node for node in self.cluster.members if node not in spared])
        self.tasks.log(f"{action} broker {node}")
        return node

    def _outage(self) -> None:
        """Some outages end before the broker is fenced, and some outlast the transaction timeout."""
        waits.sleep(self.random.uniform(0.2, 12))

    def kill(self) -> None:
        process = self.cluster.members[self._victim("killing", NEVER_KILLED)]
        process.check_alive()
        process.kill()
        self._outage()
        process.start()

    def kill_replica(self) -> None:
        broker = self.cluster.members[self._victim("killing, beside two replicas,", NEVER_KILLED)]
        broker.check_alive()
        broker.kill()
        self.pairs.check_outage(broker)
        broker.start()

    def pause(self) -> None:
        child = self.cluster.members[self._victim("pausing")].child
        child.send_signal(signal.SIGSTOP)
        self._outage()
        child.send_signal(signal.SIGCONT)

    def add(self) -> None:
        self.tasks.log(f"adding broker {self.cluster.spares[0]}")
        node = self.cluster.add()
        self.cluster.client("cluster", "rebalance", "--include-manual")
        topics = self.cluster.json("topic", "describe", *TIERED)["topics"]
        assert any(node in it["isr"] for topic in topics for it in topic["partitions"]), f"broker {node} got no replica"

    def remove(self) -> None:
        self.cluster.remove(self._victim("removing", NEVER_KILLED, NEVER_REMOVED))

    def kill_worker(self) -> None:
        """The workload starts it again."""
        worker = self.random.choice(self.load.workers)
        self.tasks.log(f"killing worker {worker.name}")
        worker.child.kill()

    def kill_registry(self) -> None:
        process = self.random.choice(self.schemas.instances).process
        self.tasks.log(f"killing {process.name}")
        process.check_alive()
        waits.until(self.schemas.lock.locked, "a registration is in progress", every_s=0.005)
        time.sleep(self.random.uniform(0, 0.05))
        process.kill()
        process.start()
        self.schemas.check()

    def stall(self) -> None:
        broker = self.with_drives[self.tasks.work["stall"] % len(self.with_drives)]
        self.tasks.log(f"stalling a drive of broker {broker.node}")
        stall_drive(self.cluster, self.load, broker, self.random.uniform(0, 12))

    def flip(self) -> None:
        flip_bits(self.cluster, self.cluster.brokers[self._victim("flipping bits of", NEVER_KILLED)], self.random)

    def flip_pair(self) -> None:
        nodes = self.random.sample([node for node in self.cluster.members if node != NEVER_KILLED], 2)
        self.tasks.log(f"flipping bits of both replicas on brokers {nodes}")
        flip_both_replicas(self.cluster, [self.cluster.brokers[node] for node in nodes], self.random)

    def saturate(self) -> None:
        turn, nodes = self.tasks.work["saturate"], sorted(self.cluster.metered, key=lambda node: node != NEVER_KILLED)
        node = nodes[0 if turn < WARM_UP_SATURATIONS else turn % len(nodes)]
        self.tasks.log(f"saturating a drive of broker {node}")
        saturate_drive(self.cluster, self.cluster.brokers[node])

    def skew(self) -> None:
        self.tasks.log(f"overloading a shard of broker {NEVER_KILLED}")
        skew_load(self.cluster, self.load.size, self.random.randrange(SHARDS))
