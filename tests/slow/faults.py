"""The periodic faults of one broker."""

import signal
import time
from contextlib import ExitStack
from functools import partial
from typing import NamedTuple

import waits
from cluster import Cluster


class Fault(NamedTuple):
    blocked_s: float
    free_s: float
    # Latency counts only once the cluster has had time to demote the broker.
    needs_demotion: bool


FAULTS = {
    "none": Fault(0, 0, needs_demotion=False),
    "stall": Fault(0.3, 2.7, needs_demotion=False),
    "slow": Fault(0.05, 0.002, needs_demotion=True),
    "pause": Fault(0.2, 0.8, needs_demotion=True),
}


def inject(stack: ExitStack, cluster: Cluster, victim: int, name: str) -> None:
    """Repeats the fault until the stack closes."""
    fault, (drive,) = FAULTS[name], cluster.drives[victim]
    block, release = drive.stall, drive.thaw
    if name == "pause":
        send = cluster.brokers[victim].child.send_signal
        block, release = partial(send, signal.SIGSTOP), partial(send, signal.SIGCONT)

    def step() -> None:
        # A freeze blocks writes some time before it returns.
        end = time.monotonic() + fault.blocked_s
        block()
        time.sleep(max(0, end - time.monotonic()))
        release()

    if fault.blocked_s:
        waits.repeat(stack, step, fault.free_s)
