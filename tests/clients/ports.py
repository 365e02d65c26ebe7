"""Reserves loopback ports across processes, in the way that tests/lib/ports.rs describes.

For shell scripts, `ports.py OFFSET...` prints the base port and holds the ports until its standard input ends.
"""

import contextlib
import random
import socket
import sys
from collections.abc import Sequence
from pathlib import Path

PORT_MIN = 10_000
_HELD: list[contextlib.ExitStack] = []


def reserve(offsets: Sequence[int] = (0,)) -> int:
    """Reserves the ports at these offsets from the returned one, until this process ends."""
    low, high = map(int, Path("/proc/sys/net/ipv4/ip_local_port_range").read_text().split())
    span = max(offsets)
    bases = [base for base in range(PORT_MIN, 65_536 - span) if base + span < low or base > high]
    random.shuffle(bases)
    for base in bases:
        with contextlib.ExitStack() as locks, contextlib.suppress(OSError):
            for offset in offsets:
                lock = locks.enter_context(socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM))
                lock.bind(f"\0ringlog-test-port-{base + offset}")
                with socket.socket() as probe:
                    probe.bind(("127.0.0.1", base + offset))
            _HELD.append(locks.pop_all())
            return base
    raise OSError(f"no port from {PORT_MIN} on is free outside net.ipv4.ip_local_port_range")


if __name__ == "__main__":
    print(reserve([int(offset) for offset in sys.argv[1:]]), flush=True)
    sys.stdin.read()
