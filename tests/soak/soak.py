"""The soak test: injects the faults, and runs the final checks. The script `run` starts it."""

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
from collections.abc import Callable, Iterator
from pathlib import Path

from audits import Audits
from backups import Backups
from brokers import NEVER_KILLED, NEVER_REMOVED, Cluster
from growth import SAMPLES_MIN, growth, levels
from harness import ROOT, same
from installed import CACHE
from ledger import PERMANENT_KEYS
from members import LIBRARIES
from monitor import COUNTERS, SAMPLE_S, TOLERANCES, Monitor
from tasks import Task, Tasks
from warm_up import fill_pools
from workload import COPIES, JOBS, TIERED, Workload, provision

TARGET = Path(ROOT, os.environ.get("CARGO_TARGET_DIR") or "target")
RECORD_BYTES = 2500
# By then, retention and pruning delete as much as is written.
TICKS_MIN = 1200
# By then, the caches of recent and archived records have reached their limits.
WARM_UP_TICKS = 2400
# A run of this length always checks growth. On a slow host it continues until it has enough samples.
GROWTH_MINUTES = 20
FAULTS = "kill", "pause", "add", "remove", "kill_worker"
# Each must advance in the second half of the run.
FEATURES = [
    *(f"{what} of {topic}" for what in ("records", "archived records", "expired offsets") for topic in TIERED),
    *(f"jobs accepted by {library}" for library in LIBRARIES),
    *("records removed by compaction", "search matches", "backups", "denied writes"),
    "samples with replicas in both directories",
    *COUNTERS,
]


def can_check_growth(monitor: Monitor) -> bool:
    return all(len(monitor.series(name, WARM_UP_TICKS)) >= SAMPLES_MIN for name in TOLERANCES)


class Faults:
    """One fault at a time. They run on the main thread, because a process dies with the thread that started it."""

    def __init__(self, cluster: Cluster, load: Workload, monitor: Monitor, seed: int) -> None:
        self.cluster, self.load, self.monitor, self.tasks = cluster, load, monitor, cluster.tasks
        self.random = random.Random(seed)

    def schedule(self) -> Iterator[Callable[[], None]]:
        while True:
            for resize in self.add, self.remove:
                yield resize
                yield from self.random.sample([self.kill, self.pause, self.kill_worker], 3)

    def inject(self, fault: Callable[[], None]) -> None:
        if fault != self.kill_worker:
            self.monitor.is_faulty = self.monitor.was_faulty = True
        fault()
        self.cluster.await_health()
        self.load.catch_up()
        self.monitor.is_faulty = False
        self.tasks.work[fault.__name__] += 1
        self.tasks.sleep(self.random.uniform(1, 3 * SAMPLE_S))

    def _victim(self, action: str, *spared: int) -> int:
        node = self.random.choice([node for node in self.cluster.processes if node not in spared])
        self.tasks.log(f"{action} broker {node}")
        return node

    def _outage(self) -> None:
        """Some outages end before the broker is fenced, and some outlast the transaction timeout."""
        self.tasks.sleep(self.random.uniform(0.2, 12))

    def kill(self) -> None:
        process = self.cluster.processes[self._victim("killing", NEVER_KILLED)]
        assert not process.has_failed(), f"{process.name} has exited"
        process.kill()
        self._outage()
        process.start()

    def pause(self) -> None:
        child = self.cluster.processes[self._victim("pausing")].child
        child.send_signal(signal.SIGSTOP)
        self._outage()
        child.send_signal(signal.SIGCONT)

    def add(self) -> None:
        self.tasks.log(f"adding broker {self.cluster.spares[0]}")
        node = self.cluster.add()
        self.cluster.client("cluster", "rebalance")
        topics = self.cluster.json("topic", "describe", *TIERED)["topics"]
        assert any(node in it["isr"] for topic in topics for it in topic["partitions"]), f"broker {node} got no replica"

    def remove(self) -> None:
        self.cluster.remove(self._victim("removing", NEVER_KILLED, NEVER_REMOVED))

    def kill_worker(self) -> None:
        """The workload starts it again."""
        worker = self.random.choice(self.load.workers)
        self.tasks.log(f"killing worker {worker.name}")
        worker.child.kill()


class Soak:
    def __init__(self, directory: Path, options: argparse.Namespace) -> None:
        self.directory, self.options, self.tasks = directory, options, Tasks()
        self.results: list[bool] = []

    def report(self, is_ok: bool, message: str) -> None:
        self.results.append(is_ok)
        print("ok" if is_ok else "FAIL", message)

    def run(self, stack: contextlib.ExitStack, binary: Path) -> None:
        tasks, seed = self.tasks, self.options.seed
        cluster = stack.enter_context(contextlib.closing(Cluster(tasks, binary, self.directory, voters=3, spares=2)))
        cluster.form()
        provision(cluster, self.options.record_bytes)
        fill_pools(cluster)
        load = Workload(stack, cluster, self.options.record_bytes)
        stack.callback(lambda: tasks.log(f"{load.writer.ticks} ticks written; finished: {load.progress()}"))
        audits, backups = Audits(cluster, load, seed), Backups(cluster, load)
        monitor = Monitor(cluster, load, backups.directory)
        loading, sampling = Task(tasks, load.step, 0), Task(tasks, monitor.sample, SAMPLE_S)
        tasks.until(lambda: load.finished() > PERMANENT_KEYS, "all clients work")
        background = [Task(tasks, backups.back_up, 20), Task(tasks, audits.audit, 20), sampling]
        halfway = self._inject(Faults(cluster, load, monitor, seed))
        for task in background:
            task.stop()
        self._drain(cluster, load)
        audits.audit()
        monitor.count_work()
        loading.stop()
        self.report(True, "records: every acknowledged record is accounted for")
        self._check_work(halfway)
        self._check_growth(monitor)
        for worker in load.workers:
            worker.kill()
        for topic in TIERED:
            cluster.client("remote", "verify", topic, "--deep")
        cluster.stop(*cluster.processes)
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
            if done >= 1 and (self.options.minutes < GROWTH_MINUTES or can_check_growth(faults.monitor)):
                break
            if done < 0.5:
                halfway = dict(self.tasks.work)
        return halfway

    def _drain(self, cluster: Cluster, load: Workload) -> None:
        with load.lock:
            load.is_writing = False
        load.catch_up()

        def has_no_lag() -> bool:
            groups = cluster.json("group", "describe", *COPIES, JOBS)["groups"]
            same(sorted(group["type"] for group in groups), ["classic", "consumer", "share"], "the groups' types")
            return all(group["lag"] == group["partitions_without_lag"] == 0 for group in groups)

        self.tasks.until(has_no_lag, "no group lags", every_s=1)

    def _check_work(self, halfway: dict[str, int]) -> None:
        work = self.tasks.work
        for name, count in sorted(work.items()):
            print(f"{count:15,} {name}")
        idle = [it for it in FEATURES if work[it] <= halfway.get(it, 0)] + [it for it in FAULTS if not work[it]]
        self.report(not idle, f"work: none for {idle}" if idle else "work: every feature and fault took part")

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
            soak.run(stack, Path(shutil.copy(binary or TARGET / "release/ringlog", directory / "data/ringlog")))
        except (Exception, KeyboardInterrupt) as error:
            soak.tasks.failures.append(error)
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
