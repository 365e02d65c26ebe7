"""Three Ringlog brokers with one shard each."""

import os
from contextlib import ExitStack, closing, suppress
from http.client import HTTPConnection, HTTPException
from pathlib import Path

import waits
from cluster import NODES, SETTINGS, Cluster

DEGRADED = "is degraded"
MEMORY_MIB = 512
RINGLOG_SETTINGS = {
    "ringlog.memory.total.bytes": f"{MEMORY_MIB}MiB",
    "wal.max.bytes": "256MiB",
    # The scenarios choose the replicas and the leaders.
    "ringlog.balance.mode": "off",
}


class Ringlog(Cluster):
    def __init__(
        self,
        stack: ExitStack,
        directory: Path,
        durability: str,
        overrides: list[str],
        drives: int = 1,
        write_cache: bool = False,
    ) -> None:
        self.settings = {**SETTINGS, **RINGLOG_SETTINGS, "ringlog.durability": durability}
        self.settings |= dict(it.split("=", 1) for it in overrides)
        super().__init__(stack, directory, drives, write_cache)

    def prepare(self, node: int) -> list[str]:
        port = self.ports[node]
        return [
            *(os.environ["RINGLOG_BIN"], "start", "--shards=1", f"--node-id={node}", f"--voters={self.voters}"),
            *(f"--{name}=127.0.0.1:{port + n}" for n, name in enumerate(("listen", "peer-listen", "http"))),
            *(f"--data-dir={drive.path}/data" for drive in self.drives[node]),
            *(f"--set={name}={value}" for name, value in self.settings.items()),
        ]

    def controller(self) -> int:
        return int(self.json("cluster status")["leader"])

    def _is_synced(self, node: int) -> bool:
        with suppress(OSError, HTTPException), closing(HTTPConnection("127.0.0.1", self.ports[node] + 2, 3)) as http:
            http.request("GET", "/health/synced")
            return http.getresponse().status == 200
        return False

    def is_healthy(self) -> bool:
        if not (all(map(self._is_synced, NODES)) and super().is_healthy()):
            return False
        return all(member["state"] == "serving" for member in self.json("cluster status")["members"])

    def restart(self, node: int) -> None:
        """Restarts the broker after a controlled shutdown."""
        broker = self.brokers[node]
        broker.is_killed = True
        broker.child.terminate()
        assert broker.child.wait(waits.patience_s) == 0, f"broker {node} did not stop cleanly"
        broker.start()
