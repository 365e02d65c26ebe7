"""Samples resources into samples.csv, counts the work that only metrics show, and bounds the logs."""

import contextlib
import csv
import os
import re
import subprocess
from pathlib import Path

from cluster import MIB, NEVER_KILLED, NEVER_REMOVED, SHARDS, WAL_MIB, WITHOUT_IO_URING, SoakCluster
from rig.brokers import Broker
from workload import Workload

SAMPLE_S = 5
LOG_BYTES_MAX = 8 * MIB
# The counters that must advance on the broker that is never killed. Otherwise it could not show their features' leaks.
COUNTERS = [
    "compaction_passes_total",
    "logins_total",
    "remote_downloaded_bytes_total",
    "remote_uploaded_objects_total",
    "search_bytes_total",
    "share_dead_letters_total",
]
# The series that must not keep growing, and the rise that counts as noise. Descriptors vary with the number of
# brokers, and worker threads and the backup with the load on the host. The allocator's free blocks move resident
# memory by about 20 MiB while the live heap stays level.
TOLERANCES = {
    f"memory/broker {NEVER_KILLED}": 24,
    f"descriptors/broker {NEVER_KILLED}": 20,
    f"threads/broker {NEVER_KILLED}": 6,
    f"disk/broker {NEVER_KILLED}": 12,
    f"disk/broker {NEVER_REMOVED}": 12,
    "disk/archive": 6,
    "disk/backup": 24,
}


def disk_mib(directory: Path) -> float:
    blocks = 0
    for parent, directories, files in os.walk(directory):
        for name in directories + files:
            with contextlib.suppress(FileNotFoundError):
                blocks += os.stat(f"{parent}/{name}").st_blocks
    return blocks * 512 / MIB


def broker_disk_mib(broker: Broker) -> float:
    """Counts the WALs with at least their limit: they approach it in rare steps, which would look like a leak."""
    return sum(disk_mib(it) + max(0, SHARDS * WAL_MIB - disk_mib(it / "wal")) for it in broker.directories)


def usage(pid: int) -> dict[str, float]:
    """Empty if the process has ended. Memory includes swap, but not the page cache behind mapped files."""
    with contextlib.suppress(OSError, KeyError):
        status = dict(re.findall(r"(\w+):\s+(\d+)", Path(f"/proc/{pid}/status").read_text()))
        memory = sum(int(status[name]) for name in ("RssAnon", "RssShmem", "VmSwap")) / 1024
        return {"memory": memory, "descriptors": len(os.listdir(f"/proc/{pid}/fd")), "threads": int(status["Threads"])}
    return {}


def trim(log: Path) -> None:
    """Frees the start of a long log. A hole keeps the positions of its writers and readers valid."""
    status = log.stat()
    if min(status.st_size, status.st_blocks * 512) > LOG_BYTES_MAX:
        subprocess.run(["fallocate", "--punch-hole", f"-l{status.st_size - LOG_BYTES_MAX // 2}", log], check=True)


class Monitor:
    def __init__(self, cluster: SoakCluster, load: Workload, backup: Path) -> None:
        self.cluster, self.load, self.tasks = cluster, load, cluster.tasks
        self.stores = {"disk/archive": cluster.archive, "disk/backup": backup}
        self.path, self.samples = cluster.directory / "samples.csv", 0
        owners = [*(f"broker {node}" for node in cluster.brokers), "soak test"]
        series = [f"{kind}/{owner}" for kind in ("memory", "descriptors", "threads", "disk") for owner in owners]
        self.columns = ["minutes", "ticks", "p99/stable cluster", "p99/broker fault", *series, *self.stores]
        self.path.write_text(",".join(self.columns) + "\n")
        # Whether a fault is in progress, and whether one was at any time since the last sample.
        self.is_faulty = self.was_faulty = True

    def sample(self) -> None:
        self.cluster.check()
        writer = self.load.writer
        row = {"minutes": self.tasks.seconds() / 60, "ticks": writer.ticks}
        latencies, writer.latencies = writer.latencies, []
        p99_ms = sorted(latencies)[len(latencies) * 99 // 100] * 1000 if latencies else float("nan")
        row["p99/broker fault" if self.was_faulty else "p99/stable cluster"] = p99_ms
        self.was_faulty = self.is_faulty
        row |= {f"{kind}/soak test": value for kind, value in usage(os.getpid()).items()}
        for node, broker in list(self.cluster.members.items()):
            used = {**usage(broker.child.pid), "disk": broker_disk_mib(broker)}
            row |= {f"{kind}/broker {node}": value for kind, value in used.items()}
        row |= {name: disk_mib(path) for name, path in self.stores.items()}
        with self.path.open("a", newline="") as file:
            csv.DictWriter(file, self.columns).writerow({name: round(value, 2) for name, value in row.items()})
        self.samples += 1
        if self.samples % 6 == 0:
            self._show(row, p99_ms)
            self.count_work()
            for log in self.cluster.directory.glob("*.log"):
                trim(log)

    def _show(self, row: dict[str, float], p99_ms: float) -> None:
        units = {"memory": "MiB", "descriptors": "descriptors", "threads": "threads", "disk": "MiB on disk"}
        used = ", ".join(f"{row[f'{kind}/broker {NEVER_KILLED}']:.0f} {unit}" for kind, unit in units.items())
        ticks = f"{self.load.finished()} of {self.load.writer.ticks} ticks checked"
        self.tasks.log(f"{ticks}; p99 {p99_ms:.0f} ms; broker {NEVER_KILLED}: {used}")

    def count_work(self) -> None:
        broker = self.cluster.brokers[NEVER_KILLED]
        if metrics := broker.get("/metrics"):
            for name in COUNTERS:
                values = re.findall(rf"(?m)^ringlog_{name}\b.* (\d+)(?:\.0)?$", metrics)
                self.tasks.work[name] = sum(map(int, values))
            replicas = re.findall(r"(?m)^ringlog_directory_replicas\b.* [1-9][\d.]*$", metrics)
            self.tasks.work["samples with replicas in both directories"] += len(replicas) == 2
        for broker in self.cluster.brokers.values():
            if WITHOUT_IO_URING in broker.wrappers and broker.metric("io_backend_info", 'backend="portable"'):
                is_used = bool(broker.metric("produce_records_total"))
                self.tasks.work["samples with a leader without io_uring"] += is_used

    def series(self, name: str, first_tick: int) -> list[float]:
        with self.path.open(newline="") as file:
            return [float(row[name]) for row in csv.DictReader(file) if row[name] and int(row["ticks"]) >= first_tick]
