"""The soak test: starts the load and the faults, and runs the final checks. The script `run` starts it."""

import argparse
import contextlib
import os
import random
import shutil
import signal
import subprocess
import sys
import tempfile
import traceback
from pathlib import Path

from audits import Audits
from backups import Backups
from cluster import NEVER_KILLED, NEVER_REMOVED, WITHOUT_IO_URING, SoakCluster
from declared import Declared
from flips import create_cold_topic
from growth import SAMPLES_MIN, growth, levels
from harness import ROOT, same
from installed import CACHE
from ledger import PERMANENT_KEYS
from members import LIBRARIES
from monitor import COUNTERS, SAMPLE_S, TOLERANCES, Monitor
from nemesis import Faults
from pairs import Pairs
from rig import waits
from rig.waits import Task
from saturation import WRITTEN_ONCE
from schemas import Schemas
from tasks import Tasks
from warm_up import fill_pools
from workload import COPIES, JOBS, TIERED, Workload, provision

TARGET = Path(ROOT, os.environ.get("CARGO_TARGET_DIR") or "target")
RECORD_BYTES = 2500
# At that record size. A drive uses memory only for the blocks that were written.
DRIVE_MIB = 1024
# By then, retention and pruning delete as much as is written.
TICKS_MIN = 1200
# By then, the caches of recent and archived records have reached their limits.
WARM_UP_TICKS = 2400
# A run of this length always checks growth. On a slow host it continues until it has enough samples.
GROWTH_MINUTES = 20
# By fault. Each must occur at least once.
EVENTS = {
    "flip": ["flipped bits that a fetch found"],
    "flip_pair": ["pairs with both replicas damaged"],
    "kill_replica": [f"writes that one of two replicas {result}" for result in ("accepted", "refused")],
    "saturate": [WRITTEN_ONCE],
    "stall": [
        "commit writes that waited for a stalled drive",
        *(f"{durability} writes that passed a stalled drive" for durability in ("quorum", "async")),
    ],
}
# A fault can miss its events: on a slow host, for example, a drive can be demoted before the test has seen them.
RETRIES = 4
# Each must advance in the second half of the run.
FEATURES = [
    *(f"{what} of {topic}" for what in ("records", "archived records", "expired offsets") for topic in TIERED),
    *(f"jobs accepted by {library}" for library in LIBRARIES),
    *("records removed by compaction", "search matches", "backups", "denied writes", "schemas", "deleted subjects"),
    *(f"records with two replicas and min ISR {min_isr}" for min_isr in (1, 2)),
    *("applied exports", "refusals by a topic policy"),
    "samples with a leader without io_uring",
    "samples with replicas in both directories",
    *COUNTERS,
]
SECOND_HALF = [*FEATURES, WRITTEN_ONCE]


def can_check_growth(monitor: Monitor) -> bool:
    return all(len(monitor.series(name, WARM_UP_TICKS)) >= SAMPLES_MIN for name in TOLERANCES)


class Soak:
    def __init__(self, directory: Path, options: argparse.Namespace) -> None:
        self.directory, self.options, self.tasks = directory, options, Tasks()
        self.results: list[bool] = []

    def report(self, is_ok: bool, message: str) -> None:
        self.results.append(is_ok)
        print("ok" if is_ok else "FAIL", message)

    def _start_cluster(self, stack: contextlib.ExitStack, binary: str) -> SoakCluster:
        cluster = SoakCluster(stack, self.tasks, binary, self.directory, voters=3, spares=2)
        permanent = NEVER_REMOVED, NEVER_KILLED
        cluster.brokers[permanent[self.options.seed % 2]].wrappers.append(WITHOUT_IO_URING)
        for index, node in enumerate(permanent if self.options.drives else []):
            cluster.mount_drive(node, index, DRIVE_MIB * self.options.record_bytes // RECORD_BYTES)
        cluster.form()
        return cluster

    def run(self, stack: contextlib.ExitStack, binary: str) -> None:
        tasks, seed, cluster = self.tasks, self.options.seed, self._start_cluster(stack, binary)
        provision(cluster, self.options.record_bytes)
        create_cold_topic(cluster)
        fill_pools(cluster)
        declared, pairs = Declared(cluster), Pairs(stack, cluster)
        schemas = Schemas(stack, cluster, seed)
        load = Workload(stack, cluster, self.options.record_bytes)
        stack.callback(lambda: tasks.log(f"{load.writer.ticks} ticks written; finished: {load.progress()}"))
        audits, backups = Audits(cluster, load, seed), Backups(cluster, load, schemas)
        monitor = Monitor(cluster, load, backups.directory)
        loading, sampling = Task(load.step, 0), Task(monitor.sample, SAMPLE_S)
        waits.until(lambda: load.finished() > PERMANENT_KEYS, "all clients work")
        background = [Task(backups.back_up, 20), Task(audits.audit, 20), sampling]
        background += [Task(schemas.step, 2), Task(declared.step, 20)]
        faults = Faults(load, pairs, schemas, monitor, seed)
        halfway = self._inject(faults)
        for task in background:
            task.stop()
        pairs.finish()
        self._drain(cluster, load)
        audits.audit()
        monitor.count_work()
        loading.stop()
        self.report(True, "records: every acknowledged record is accounted for")
        schemas.check()
        self.report(True, "registry: every acknowledged schema kept its id and text")
        self._check_work(faults, halfway)
        self._check_growth(monitor)
        for client in *load.workers, *(it.process for it in schemas.instances):
            client.kill()
        for topic in TIERED:
            cluster.client("remote", "verify", topic, "--deep")
        cluster.stop(*cluster.members)
        cluster.check()
        self.report(True, "brokers: no errors logged; the archive and the data directories are intact")
        backups.restore()
        self.report(True, f"restore: the last backup holds ticks {backups.first} to {backups.progress['producer']}")

    def _inject(self, faults: Faults) -> dict[str, int]:
        """Runs for the given time, and until every feature is at work. Returns the work of the first half."""
        halfway: dict[str, int] = {}
        for fault in faults.schedule():
            faults.inject(fault)
            done = min(self.tasks.seconds() / 60 / self.options.minutes, faults.load.finished() / TICKS_MIN)
            has_samples = self.options.minutes < GROWTH_MINUTES or can_check_growth(faults.monitor)
            if done >= 1 and has_samples and faults.have_all_occurred():
                break
            if done < 0.5:
                halfway = dict(self.tasks.work)
        for fault in faults.round * RETRIES:
            if self._idle(EVENTS.get(fault.__name__, []), halfway):
                faults.inject(fault)
        return halfway

    def _drain(self, cluster: SoakCluster, load: Workload) -> None:
        with load.lock:
            load.is_writing = False
        load.catch_up()

        def has_no_lag() -> bool:
            groups = cluster.json("group", "describe", *COPIES, JOBS)["groups"]
            same(sorted(group["type"] for group in groups), ["classic", "consumer", "share"], "the groups' types")
            return all(group["lag"] == group["partitions_without_lag"] == 0 for group in groups)

        waits.until(has_no_lag, "no group lags", every_s=1)

    def _idle(self, names: list[str], halfway: dict[str, int]) -> list[str]:
        return [it for it in names if self.tasks.work[it] <= (halfway.get(it, 0) if it in SECOND_HALF else 0)]

    def _check_work(self, faults: Faults, halfway: dict[str, int]) -> None:
        for name, count in sorted(self.tasks.work.items()):
            print(f"{count:15,} {name}")
        idle = self._idle(FEATURES + [it for fault in faults.round for it in EVENTS.get(fault.__name__, [])], halfway)
        skipped = [name for name in EVENTS if not self.tasks.work[name]]
        complete = "every feature and fault took part" + (f", except {skipped}" if skipped else "")
        self.report(not idle, f"work: none for {idle}" if idle else f"work: {complete}")

    def _check_growth(self, monitor: Monitor) -> None:
        if not can_check_growth(monitor):
            print(f"SKIP growth the run is too short: use --minutes {GROWTH_MINUTES} or more")
            return
        for name, tolerance in TOLERANCES.items():
            samples = monitor.series(name, WARM_UP_TICKS)
            scale = self.options.record_bytes / RECORD_BYTES if name.startswith("disk") else 1
            rising = growth(samples, tolerance * scale)
            shown = ", ".join(f"{level:.0f}" for level in rising or levels(samples))
            self.report(not rising, f"{name} {'keeps growing' if rising else 'is level'}: {shown}")

    def plot(self) -> None:
        samples, image = self.directory / "samples.csv", self.directory / "soak.png"
        if samples.exists() and samples.read_text().count("\n") > 1:
            script = Path(__file__).with_name("plot.py")
            done = subprocess.run([f"{CACHE}/plots/bin/python", script, samples, image, str(WARM_UP_TICKS)])
            self.report(done.returncode == 0, f"plot: {image}")


def parse_options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="tests/soak/run")
    parser.add_argument("--minutes", type=int, required=True, help="5 or more; the growth check needs 20")
    parser.add_argument("--seed", type=int, default=random.randrange(1 << 32), help="chooses the faults")
    parser.add_argument("--dir", type=Path, default=TARGET / "soak", help="gets a subdirectory for this run")
    parser.add_argument("--record-bytes", type=int, default=RECORD_BYTES, help="raises the load and the disk use")
    parser.add_argument("--drives", action="store_true", help=argparse.SUPPRESS)  # `run` has made a mount namespace
    options = parser.parse_args()
    if options.minutes < 5:
        parser.error("--minutes must be 5 or more")
    if not RECORD_BYTES <= options.record_bytes <= 100_000:
        parser.error(f"--record-bytes must be from {RECORD_BYTES} to 100000")
    return options


def main() -> int:
    options, binary = parse_options(), os.environ.get("RINGLOG_BIN")
    if not binary:
        subprocess.run(["cargo", "build", "--release", "--locked"], cwd=ROOT, check=True)
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    options.dir.mkdir(parents=True, exist_ok=True)
    directory = Path(tempfile.mkdtemp(prefix=f"{options.seed}-", dir=options.dir)).resolve()
    print(f"--seed {options.seed}; logs and samples are in {directory}")
    soak = Soak(directory, options)
    with contextlib.ExitStack() as stack:
        try:
            (directory / "data").mkdir()
            # A build during the run must not change the brokers that restart.
            soak.run(stack, str(shutil.copy(binary or TARGET / "release/ringlog", directory / "data/ringlog")))
        except (Exception, KeyboardInterrupt) as error:
            waits.failures.append(error)
            traceback.print_exc()
            soak.report(False, f"run: {type(error).__name__}: {error}")
    soak.plot()
    if all(soak.results):
        for data in "data", "restored/data":
            shutil.rmtree(directory / data)
    print(f"{soak.results.count(True)} passed, {soak.results.count(False)} failed")
    return int(not all(soak.results))


if __name__ == "__main__":
    code = main()
    sys.stdout.flush()
    os._exit(code)  # the clients' destructors would wait for the stopped brokers
